package server

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
	"github.com/skerrydb/skerry/internal/reasons"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// provocation makes a client fail for one reason.
type provocation struct {
	flags     []string
	transport credentials.TransportCredentials
	call      func(context.Context, *grpc.ClientConn) error
}

func addBlock(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := metastorev1.NewIndexServiceClient(conn).AddBlock(ctx, &metastorev1.AddBlockRequest{Block: benchBlock(1)})
	return err
}

func querying(selector string) func(context.Context, *grpc.ClientConn) error {
	var blocks uint64
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		var adds errgroup.Group
		for range 100 { // The index grows until a query reaches its limit.
			blocks++
			request := &metastorev1.AddBlockRequest{Block: benchBlock(blocks)}
			adds.Go(func() error {
				_, err := metastorev1.NewIndexServiceClient(conn).AddBlock(ctx, request)
				return err
			})
		}
		added := adds.Wait()
		_, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadata(ctx, &metastorev1.QueryMetadataRequest{
			TenantId: []string{"tenant-01"}, StartTime: benchBlock(1).MinTime, EndTime: benchBlock(blocks).MaxTime, Query: selector,
		})
		return errors.Join(added, err)
	}
}

func provocations(t *testing.T) map[string]provocation {
	file := func(content string) string {
		name := filepath.Join(t.TempDir(), "file.yaml")
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	ca, other := certstest.NewCA(t), certstest.NewCA(t)
	own := certstest.Write(t, t.TempDir(), ca.Issue(t, certstest.Leaf{OrganizationalUnits: []string{"skerry:node"}}), ca.PEM)
	secured := []string{"-tls.cert-file", own.Cert, "-tls.key-file", own.Key, "-tls.ca-file", own.CA, "-auth.file", file("{}")}
	client := func(trusts, issuer *certstest.CA) credentials.TransportCredentials {
		certificate := issuer.Issue(t, certstest.Leaf{CommonName: "writer"}).TLS(t)
		return credentials.NewTLS(&tls.Config{
			RootCAs: trusts.Pool(), GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil },
		})
	}
	stranger := certstest.Write(t, t.TempDir(), other.Issue(t, certstest.Leaf{OrganizationalUnits: []string{"skerry:node"}}), ca.PEM)
	plain := insecure.NewCredentials()
	return map[string]provocation{
		"no-tls":           {secured, plain, addBlock},
		"server-untrusted": {secured, client(other, ca), addBlock},
		"client-untrusted": {secured, client(ca, other), addBlock},
		"denied":           {secured, client(ca, ca), addBlock},
		"node-untrusted": {
			[]string{"-tls.cert-file", stranger.Cert, "-tls.key-file", stranger.Key, "-tls.ca-file", stranger.CA},
			client(other, ca), addBlock,
		},
		"connection-limit": {[]string{"-limits.max-connections=1"}, plain, func(ctx context.Context, conn *grpc.ClientConn) error {
			return addBlock(ctx, dialTest(t, conn.Target(), plain))
		}},
		"tenant-limit":    {[]string{"-runtime-config.file", file("overrides: {tenant-01: {skerry_max_answer_bytes: 1}}")}, plain, querying("{}")},
		"query-timeout":   {[]string{"-limits.query-timeout=1ms"}, plain, querying("{}")},
		"too-large":       {nil, plain, querying(strings.Repeat(" ", 8<<20))},
		"invalid-request": {nil, plain, querying(`{a=~"(overloaded"}`)},
		"disk-space":      {[]string{"-disk.low-bytes=1000000GiB", "-disk.full-bytes=1MiB"}, plain, addBlock},
		"invalid-block": {nil, plain, func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := metastorev1.NewIndexServiceClient(conn).AddBlock(ctx, &metastorev1.AddBlockRequest{})
			return err
		}},
		"overload": {[]string{"-limits.max-inflight-requests=1"}, plain, func(ctx context.Context, conn *grpc.ClientConn) error {
			var calls errgroup.Group
			for range 50 {
				calls.Go(func() error { return addBlock(ctx, conn) })
			}
			return calls.Wait()
		}},
		// The node of these three has no cluster.
		"sent-away":         {nil, plain, addBlock},
		"group-unavailable": {nil, plain, addBlock},
		"timeout": {nil, plain, func(ctx context.Context, conn *grpc.ClientConn) error {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
			defer cancel()
			return addBlock(ctx, conn)
		}},
		"internal": {nil, plain, addBlock},
	}
}

// faultyIndex stands for a bug, which no input should be able to provoke.
type faultyIndex struct {
	metastorev1.UnimplementedIndexServiceServer
}

func (faultyIndex) AddBlock(context.Context, *metastorev1.AddBlockRequest) (*metastorev1.AddBlockResponse, error) {
	return nil, errors.New("a bug")
}

func startProvoked(t *testing.T, reason string, flags []string) (_ *server, address string) {
	if slices.Contains([]string{"sent-away", "group-unavailable", "timeout", "internal"}, reason) {
		s := startBroken(t, &brokenNode{sick: reason == "sent-away", public: true})
		t.Cleanup(func() { _ = s.stop() })
		if reason != "internal" {
			return s, s.ports.public.Addr().String()
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		faulty := grpc.NewServer()
		metastorev1.RegisterIndexServiceServer(s.router.PublicRegistrar(faulty), faultyIndex{})
		go faulty.Serve(listener)
		t.Cleanup(faulty.Stop)
		return s, listener.Addr().String()
	}
	args := append([]string{"-data-dir", t.TempDir(), "-groups=1", "-raft.rtt=5ms", "-raft.address", freeAddress(t),
		"-grpc.address=127.0.0.1:0", "-http.address=127.0.0.1:0", "-node.address=127.0.0.1:0"}, flags...)
	settings, err := config.ParseWithOrigins(config.CommandServe, args, func(string) (string, bool) { return "", false }, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	s := startProcess(t, settings)
	eventually(t, "the start", func() bool { return s.ready() == nil })
	if reason == "node-untrusted" { // A separate router does not trust the node's certificate.
		args = append([]string{"-join", s.ports.nodeAdvertised, "-grpc.address=127.0.0.1:0", "-http.address=127.0.0.1:0"}, flags...)
		settings, err = config.ParseWithOrigins(config.CommandRouter, args, func(string) (string, bool) { return "", false }, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		s = startProcess(t, settings)
	}
	return s, s.ports.public.Addr().String()
}

// This tests the invariant every-failure-has-a-reason. A new row of the table needs a provocation.
func TestEveryReasonIsRecorded(t *testing.T) {
	all := provocations(t)
	for _, reason := range reasons.All {
		t.Run(reason.Name, func(t *testing.T) {
			p, known := all[reason.Name]
			if !known {
				t.Fatal("nothing provokes this reason")
			}
			s, address := startProvoked(t, reason.Name, p.flags)
			conn, err := dialTest(t, address, p.transport), error(nil)
			defer func() { t.Log(err, s.router.CallFailures().GetOutcomes()) }()
			eventually(t, "the reason", func() bool {
				err = p.call(t.Context(), conn)
				return slices.ContainsFunc(s.router.CallFailures().GetOutcomes(), func(o *nodev1.CallOutcome) bool {
					return o.Reason == reason.Name && strings.HasSuffix(o.Client, "127.0.0.1") && o.LastError != ""
				})
			})
			if reason.Name == "sent-away" && errors.Is(addBlock(t.Context(), conn), reasons.ErrSentAway) {
				t.Error("a client with one address is refused again")
			}
		})
	}
}
