package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// site is a test installation: nodes, a bucket, and a simulated Pyroscope that tracks which writes were acknowledged.
type site struct {
	objectWorker
	dir   string
	nodes []*process
	// addr is the address of the node that commands and queries are sent to.
	addr string
	// The field segments counts the acknowledged segments. The field compacted lists the source blocks of completed compaction jobs,
	// whose objects await deletion.
	segments  int
	compacted []*metastorev1.BlockMeta
	// token is the highest job token that a worker has received.
	token uint64
}

func newSite(t *testing.T, nodes int, founding ...string) *site {
	s := &site{objectWorker: objectWorker{t: t}, dir: t.TempDir()}
	var err error
	if s.bucket, err = objects.OpenFolder(s.path("bucket")); err != nil {
		t.Fatal(err)
	}
	for i := range nodes {
		s.nodes = append(s.nodes, newNode(t, s.path(i), i+1, "-metastore.index.cleanup-interval", "0", "-audit.file", s.path(fmt.Sprint("audit", i))))
	}
	for _, n := range s.nodes {
		n.args = append(n.args, "-join", s.addresses())
		n.start()
	}
	s.found(founding...)
	return s
}

func (s *site) path(name any) string { return filepath.Join(s.dir, fmt.Sprint(name)) }

func (s *site) addresses() string {
	var all []string
	for _, n := range s.nodes {
		all = append(all, n.node)
	}
	return strings.Join(all, ",")
}

func (s *site) found(more ...string) string {
	s.t.Helper()
	said := mustSkerry(s.t, append([]string{"init", "-nodes", s.addresses(), "-timeout", "1m"}, more...)...)
	s.ask(s.nodes[0].grpc)
	return said
}

func (s *site) ask(address string) {
	s.addr, s.s = address, &serverProcess{t: s.t}
	if err := s.s.dial(address); err != nil {
		s.t.Fatal(err)
	}
	conn, operators := s.s.conn, must((&client.Client{Addr: address, Timeout: time.Minute}).Dial())
	s.s.admin = adminv1.NewAdminServiceClient(operators)
	s.t.Cleanup(func() {
		conn.Close()
		operators.Close()
	})
}

// lose kills nodes and removes their data directories.
func (s *site) lose(nodes ...int) {
	for _, i := range nodes {
		s.nodes[i].kill()
		if err := os.RemoveAll(s.path(i)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// says repeats a command until it exits with the given code and its output matches the pattern.
func (s *site) says(code int, pattern string, args ...string) string {
	s.t.Helper()
	got, said, ended := 0, "", false
	defer func() {
		if !ended {
			s.t.Logf("exit %d: %s", got, said)
		}
	}()
	soon(s.t, fmt.Sprintf("skerry %v says %q", args, pattern), func() bool {
		got, said = skerry(s.t, append(args, "-addr", s.addr)...)
		return (got == code || code < 0) && regexp.MustCompile(pattern).MatchString(said)
	})
	ended = true
	return said
}

// answered makes a call, and retries it during leader changes.
func answered[Q, A any](s *site, method func(context.Context, *Q, ...grpc.CallOption) (*A, error), request *Q) (answer *A) {
	s.t.Helper()
	soon(s.t, fmt.Sprintf("%T is answered", request), func() bool {
		var err error
		if answer, err = method(s.t.Context(), request, grpc.WaitForReady(true)); err != nil {
			s.t.Log(err)
		}
		return err == nil
	})
	return answer
}

func (s *site) layout() *clusterv1.RangeMap {
	return answered(s, s.s.admin.ClusterState, &adminv1.ClusterStateRequest{}).GetState().GetMap()
}

func (s *site) push(segments int) {
	for range segments {
		answered(s, s.s.AddBlock, &metastorev1.AddBlockRequest{Block: s.segment(s.segments)})
		s.segments++
	}
}

// poll reports finished jobs, and runs the jobs that it is assigned.
func (s *site) poll(done []*metastorev1.CompactionJobStatusUpdate, slots uint32) (next []*metastorev1.CompactionJobStatusUpdate,
	sources []*metastorev1.BlockMeta) {
	answer := answered(s, s.s.PollCompactionJobs, &metastorev1.PollCompactionJobsRequest{StatusUpdates: done, JobCapacity: slots})
	next, sources = s.runJobs(answer)
	for _, report := range next {
		s.token = max(s.token, report.Token)
	}
	return next, sources
}

func (s *site) blocksOf(tenant string) []*metastorev1.BlockMeta {
	return answered(s, s.s.QueryMetadata, &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, EndTime: 1 << 60, Query: "{}"}).GetBlocks()
}

// compactAll runs jobs until no level has enough blocks for another one.
func (s *site) compactAll() {
	s.t.Helper()
	var done []*metastorev1.CompactionJobStatusUpdate
	soon(s.t, "compaction has caught up", func() bool {
		var sources []*metastorev1.BlockMeta
		done, sources = s.poll(done, 8)
		s.compacted = append(s.compacted, sources...)
		for _, tenant := range []string{"a", "b"} {
			levels := map[uint32]int{}
			for _, block := range s.blocksOf(tenant) {
				levels[block.GetCompactionLevel()]++
			}
			if levels[0] >= 20 || levels[1] >= 10 {
				return false
			}
		}
		return len(done) == 0
	})
}

// deleteSources deletes the objects of compacted source blocks, as workers do when tombstones are due. It keeps the objects for
// which the given function returns true.
func (s *site) deleteSources(spared func(i int) bool) {
	indexed := slices.Concat(s.blocksOf("a"), s.blocksOf("b")) // a source may still be indexed if its job's lease expired
	for i, block := range s.compacted {
		if !spared(i) && !slices.ContainsFunc(indexed, func(b *metastorev1.BlockMeta) bool { return b.GetId() == block.GetId() }) {
			_ = s.bucket.Delete(s.t.Context(), s.name(block)) // the object may already be deleted
		}
	}
	s.compacted = nil
}

// wantAll checks that queries return only objects that exist, and find each acknowledged profile exactly once.
func (s *site) wantAll() {
	s.t.Helper()
	for tenant, each := range map[string]int{"a": 5, "b": 2} {
		data, seen, all := map[string]*pushed{}, map[string]bool{}, 0
		for _, block := range s.blocksOf(tenant) {
			s.read(block, data)
		}
		for _, of := range data {
			for _, id := range of.ids {
				seen[fmt.Sprint(id)], all = true, all+1
			}
		}
		if want := each * s.segments; all != want || len(seen) != want {
			s.t.Fatalf("tenant %s: %d profiles are found, %d different ones, want %d", tenant, all, len(seen), want)
		}
	}
}

// catchUp completes a restore with the given command, or with skerry rebuild by default. It then checks the index with s.workOn.
func (s *site) catchUp(command ...string) string {
	s.t.Helper()
	s.says(1, "rebuild-needed", "doctor", "-o", "json")
	if command == nil {
		command = append([]string{"rebuild", "-addr", s.addr}, s.storage()...)
	}
	said := mustSkerry(s.t, command...)
	if !s.layout().GetCluster().TakenOver() {
		s.t.Error("the cluster has caught up, and has not taken over its bucket")
	}
	s.workOn()
	return said
}

// workOn checks that the index is complete, and stays complete during further adds and compaction.
func (s *site) workOn() {
	s.t.Helper()
	s.wantAll()
	s.push(40)
	s.compactAll()
	s.awaitTransfers()
	s.wantAll()
}

func (s *site) awaitTransfers() {
	s.t.Helper()
	soon(s.t, "all transfers are delivered", func() bool {
		for _, g := range answered(s, s.s.admin.TransferStatus, &adminv1.TransferStatusRequest{}).GetGroups() {
			if g.GetError() != "" || g.GetStatus().GetTransfers() > 0 {
				return false
			}
		}
		return true
	})
}
