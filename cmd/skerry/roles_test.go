package main

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// The commands that fill and repair an index work with TLS, and with exactly the roles that the manual names.
func TestDocumentedRolesSuffice(t *testing.T) {
	t.Parallel()
	s := &site{objectWorker: objectWorker{t: t}, dir: t.TempDir()}
	s.bucket = must(objects.OpenFolder(s.path("bucket")))
	ca := certstest.NewCA(t)
	n := newNode(t, s.path(0), 1, append(s.storage(), "-metastore.index.cleanup-interval", "0", "-auth.file", s.path("access.yaml"))...)
	certificate := func(roles string) certstest.Files {
		leaf := certstest.Leaf{CommonName: roles, IPs: []net.IP{net.ParseIP(hostIP(1))}}
		for role := range strings.SplitSeq(roles, ",") {
			leaf.OrganizationalUnits = append(leaf.OrganizationalUnits, "skerry:"+role)
		}
		return certstest.Write(t, t.TempDir(), ca.Issue(t, leaf), ca.PEM)
	}
	own := certificate("node")
	must(0, os.WriteFile(s.path("access.yaml"), []byte("certificates:\n- {name: node, roles: [node]}\n"), 0o600))
	n.args = append(n.args, "-tls.cert-file", own.Cert, "-tls.key-file", own.Key, "-tls.ca-file", own.CA)
	s.nodes = []*process{n}
	// The function as runs a command in the environment of the chart's pods, until it exits with the code and prints the pattern.
	as := func(roles string, code int, pattern, line string, more ...string) {
		t.Helper()
		files := certificate(roles)
		env := map[string]string{"SKERRY_ADDR": n.grpc, "SKERRY_TLS_CA": files.CA, "SKERRY_TLS_CERT": files.Cert, "SKERRY_TLS_KEY": files.Key}
		soon(t, fmt.Sprintf("skerry %s says %q to %s", line, pattern, roles), func() bool {
			var said strings.Builder
			std := cli.Streams{Out: &said, Err: &said, Env: func(name string) (string, bool) { value, ok := env[name]; return value, ok }}
			got := run(t.Context(), std, slices.Concat(strings.Fields(line), more))
			if !strings.Contains(said.String(), "UNAVAILABLE") && (got != code || !regexp.MustCompile(pattern).MatchString(said.String())) {
				t.Fatalf("skerry %s as %s: exit %d, want %d and %q:\n%s", line, roles, got, code, pattern, &said)
			}
			return got == code && regexp.MustCompile(pattern).MatchString(said.String())
		})
	}
	scan := append(s.storage(), "-min-age", "0")
	found := []string{"-nodes", n.node, "-groups", "1", "-timeout", "1m"}
	restore := append([]string{"-restore", s.path("backups")}, found...)

	n.start()
	as("node", 0, "", "init", found...)
	segments := []*metastorev1.BlockMeta{s.segment(0), s.segment(1)}
	as("read", 0, `missing +2`, "rebuild -dry-run", scan...)
	as("read", 1, "adding blocks needs the role operate", "rebuild", scan...)
	as("operate", 0, `added +2`, "rebuild", scan...)
	segments = append(segments, s.segment(2))
	as("read,write", 0, `added +1`, "rebuild", scan...)
	s.segment(100)
	as("operate", 0, `added +1`, "retention undo -since -1h", scan...)
	as("operate", 0, "saved and read back", "backup -to", s.path("backups"))

	s.compact(segments...)
	must(0, s.bucket.Delete(t.Context(), s.name(segments[0])))
	s.lose(0)
	n.start()
	as("node", 0, "skerry rebuild -since", "init", restore...)
	as("operate", 0, `(?s)added +2.*replaced +3.*compaction is running`, "rebuild", scan...)

	s.lose(0)
	n.start()
	as("node", 1, "the role operate.*nothing was changed", "init", s.takingOver(restore...)...)
	as("node,operate", 0, `(?s)added +2.*compaction is running`, "init", s.takingOver(append(restore, superseding(s.path("bucket")))...)...)
	as("read", 0, "see: skerry check objects -leftovers", "check objects", scan...)
	as("read", 1, "2 leftovers .* can be deleted", "check objects -leftovers", scan...)
	as("operate", 0, "2 of 2 leftovers .* got tombstones", "check objects -repair -delete-leftovers -confirm remove", scan...)
	as("read", 0, "(?s)no leftovers.*with a tombstone: 2 objects", "check objects -leftovers", scan...)

	extra := s.name(s.segment(80)) // -drop-absent refuses if the newest segment is absent.
	as("operate", 0, `added +1`, "rebuild", scan...)
	as("read", 0, "this removes 1 block", "block remove -dry-run", extra)
	as("read,write", 1, "operate", "block remove -confirm remove", extra)
	must(0, s.bucket.Delete(t.Context(), extra))
	as("read", 1, "1 block .* to remove, 0 removed", "check objects -drop-absent -dry-run", scan...)
	as("read,write", 1, "(?s)0 removed.*operate", "check objects -drop-absent -confirm remove", scan...)
	as("operate", 0, "1 removed", "check objects -drop-absent -confirm remove", scan...)

	// Pyroscope's metastore has neither TLS nor an admin API.
	scan = append(scan, "-addr", serveStockAPI(t, startServe(t, t.TempDir(), "-retention-period", "0")))
	as("operate", 1, "use -plaintext", "check objects", scan...)
	scan = append(scan, "-token-file", s.path("no such file"), "-plaintext")
	as("operate", 0, `added +3`, "rebuild", scan...)
	as("operate", 1, "2 leftovers .* can be deleted", "check objects -leftovers", scan...)
	as("operate", 1, "nothing was deleted", "check objects -delete-leftovers -confirm remove", scan...)
}

// serveStockAPI serves only Pyroscope's API of a server, and returns its address.
func serveStockAPI(t *testing.T, s *serverProcess) string {
	forward := func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(stream)
		if !strings.HasPrefix(method, "/metastore.v1.") {
			return status.Error(codes.Unimplemented, "unknown service")
		}
		var request, response emptypb.Empty // Both keep all fields as unknown ones.
		if err := stream.RecvMsg(&request); err != nil {
			return err
		}
		if err := s.conn.Invoke(stream.Context(), method, &request, &response); err != nil {
			return err
		}
		return stream.SendMsg(&response)
	}
	listener, proxy := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer(grpc.UnknownServiceHandler(forward))
	go func() { _ = proxy.Serve(listener) }()
	t.Cleanup(proxy.Stop)
	return listener.Addr().String()
}
