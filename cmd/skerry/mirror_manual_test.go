package main

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
	"github.com/skerrydb/skerry/storage/objects"
)

// newPod returns a switchover whose Skerry requires TLS and roles. Its commands run as in a pod of the chart, with only the role operate.
func newPod(t *testing.T) *switchover {
	t.Parallel()
	s := &switchover{t: t, folder: t.TempDir(), stock: startStock(t), profiles: map[string]int{}}
	s.bucket = must(objects.OpenFolder(s.folder))
	ca := certstest.NewCA(t)
	certificate := func(roles ...string) certstest.Files {
		leaf := certstest.Leaf{CommonName: "caller", OrganizationalUnits: roles, IPs: []net.IP{net.IPv4(127, 0, 0, 1)}}
		return certstest.Write(t, t.TempDir(), ca.Issue(t, leaf), ca.PEM)
	}
	node, operator, pyroscope := certificate("skerry:node"), certificate("skerry:operate"), certificate("skerry:read", "skerry:write")
	access := filepath.Join(t.TempDir(), "access.yaml")
	must(0, os.WriteFile(access, []byte("{}\n"), 0o600))
	s.skerry = startServe(t, t.TempDir(), "-storage.filesystem.dir", s.folder, "-metastore.index.dlq-recovery-check-interval", "1s",
		"-auth.file", access, "-tls.cert-file", node.Cert, "-tls.key-file", node.Key, "-tls.ca-file", node.CA)
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(pyroscope.Cert, pyroscope.Key))}}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(pyroscope.CA)))
	must(0, s.skerry.conn.Close())
	must(0, s.skerry.dial(s.skerry.conn.Target(), grpc.WithTransportCredentials(credentials.NewTLS(config))))
	s.env = map[string]string{
		"SKERRY_ADDR": s.skerry.conn.Target(), "SKERRY_TLS_CA": operator.CA, "SKERRY_TLS_CERT": operator.Cert, "SKERRY_TLS_KEY": operator.Key,
	}
	return s
}

// sk starts a command exactly as the manual prints it. Only the pauses and ages are shorter.
func (s *switchover) sk(line string) *runningCommand {
	s.t.Helper()
	if !strings.Contains(string(must(os.ReadFile("../../docs/switching.md"))), "`sk "+line+"`") {
		s.t.Fatalf("the manual does not print: sk %s", line)
	}
	leader, _, _ := strings.Cut(s.stock.addresses, ",")
	earlier := time.Now().Add(-time.Hour).Format(time.RFC3339)
	line = strings.NewReplacer("$OLD", s.stock.addresses, "OLD_LEADER", leader, "skerry:9095", s.skerry.conn.Target(),
		"$BUCKET", "-storage.filesystem.dir "+s.folder, "TIME_OF_STEP_4", earlier, "TIME_OF_STEP_1", earlier).Replace(line)
	switch {
	case strings.HasPrefix(line, "mirror"):
		line += " -interval 100ms -full-interval 200ms -quiet-for 2s"
	case strings.HasPrefix(line, "check objects"):
		line = strings.Replace(line, " -min-age 24h", "", 1) + " -min-age 0s"
	}
	if !strings.HasPrefix(line, "check bucket") {
		line += " -timeout 30s"
	}
	return s.run(strings.Fields(line))
}

func TestManualSwitchesWithTLSAndRoles(t *testing.T) {
	s := newPod(t)
	old := s.stock.store
	s.worker(old).work(s.fillJob(old))
	s.sk("check bucket $BUCKET").exits(0, "")
	mirror := s.sk("mirror -from $OLD -to skerry:9095 -plaintext from $BUCKET -compare")
	mirror.says("the target is in sync")
	s.sk("doctor").says("bucket-mirrored")

	// Step 4 is taken, undone, and taken again.
	s.add(s.skerry, s.segment(0, "a"))
	s.sk("rebuild -addr OLD_LEADER -plaintext $BUCKET -min-age 0s -since TIME_OF_STEP_4").exits(0, "added")
	s.wantEachProfileOnce(old)
	s.add(s.skerry, s.segment(0, "b"))

	finish := s.sk("mirror finish -from $OLD -to skerry:9095 -plaintext from $BUCKET")
	finish.says("verified")
	finish.interrupt()
	finish.exits(1, "interrupted")
	// A metastore that merely has no TLS has not stopped.
	forgetful := s.start("mirror finish", "-timeout", "1s")
	forgetful.says("the server does not use TLS")
	forgetful.says("waiting: the command continues")
	forgetful.interrupt()
	forgetful.exits(1, "interrupted")
	finish = s.sk("mirror finish -from $OLD -to skerry:9095 -plaintext from $BUCKET")
	finish.says("verified")
	s.stock.stop()
	finish.exits(0, "Skerry has all blocks")
	s.wantEachProfileOnce(s.skerry)
	s.sk("compaction status").exits(0, "")

	// The old metastore has not deleted the segments that it compacted.
	s.sk("check objects $BUCKET -leftovers").exits(1, "20 leftovers")
	s.sk("check objects $BUCKET -delete-leftovers -confirm remove").exits(0, "20 of 20 leftovers")
	s.sk("check objects $BUCKET -leftovers").exits(0, "no leftovers")
}

func TestManualLeadsBackWithTLSAndRoles(t *testing.T) {
	s := newPod(t)
	s.worker(s.skerry).work(s.fillJob(s.skerry))
	s.sk("dlq list").exits(0, "")

	// Steps 2 and 3 are taken and undone.
	mirror := s.sk("mirror -from skerry:9095 -to $OLD -plaintext to $BUCKET")
	mirror.says("the target is in sync")
	s.add(s.stock.store, s.segment(0, "a"))
	mirror.interrupt()
	mirror.exits(0, "not finished")
	s.sk("dlq take-over").exits(0, "skerry rebuild -min-age 0s -since 2") // A whole rebuild would turn settings off.
	s.sk("compaction resume").exits(0, "resumed")
	s.sk("rebuild $BUCKET -min-age 0s -since TIME_OF_STEP_1").exits(0, "added")
	s.wantEachProfileOnce(s.skerry)

	s.stock = startStock(t)
	s.sk("mirror -from skerry:9095 -to $OLD -plaintext to $BUCKET").says("the target is in sync")
	s.sk("mirror finish -from skerry:9095 -to $OLD -plaintext to $BUCKET").exits(0, "Pyroscope's metastore has all blocks")
	s.wantEachProfileOnce(s.stock.store)
	check := s.sk("check objects -addr OLD_LEADER -plaintext $BUCKET -leftovers -min-age 24h -limit 1000000")
	check.says("delete those from the bucket yourself")
	check.exits(1, "20 leftovers")
}
