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

// site is nodes, a bucket, and Pyroscope's part: it knows what was acknowledged.
type site struct {
	objectWorker
	dir   string
	nodes []*process
	// The node that is asked.
	addr string
	// Segments that were acknowledged, and sources whose objects wait to be deleted.
	segments  int
	compacted []*metastorev1.BlockMeta
	// The highest that a worker got.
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

// lose kills nodes, and takes their disks.
func (s *site) lose(nodes ...int) {
	for _, i := range nodes {
		s.nodes[i].kill()
		if err := os.RemoveAll(s.path(i)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// says runs a command of the cluster until it says something, with that exit code.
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

// answered repeats a call while leaders change.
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

// poll reports jobs, and does those that it gets.
func (s *site) poll(done []*metastorev1.CompactionJobStatusUpdate, slots uint32) (next []*metastorev1.CompactionJobStatusUpdate, sources []*metastorev1.BlockMeta) {
	answer := answered(s, s.s.PollCompactionJobs, &metastorev1.PollCompactionJobsRequest{StatusUpdates: done, JobCapacity: slots})
	for _, job := range answer.GetCompactionJobs() {
		token := answer.GetAssignments()[slices.IndexFunc(answer.GetAssignments(), func(a *metastorev1.CompactionJobAssignment) bool { return a.GetName() == job.GetName() })].GetToken()
		list := &metastorev1.BlockList{Tenant: job.GetTenant(), Shard: job.GetShard(), Blocks: job.GetSourceBlocks()}
		found := answered(s, s.s.GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{Blocks: list}).GetBlocks()
		s.token, sources = max(s.token, token), append(sources, found...)
		next = append(next, &metastorev1.CompactionJobStatusUpdate{
			Name: job.GetName(), Token: token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS,
			CompactedBlocks: &metastorev1.CompactedBlocks{SourceBlocks: list, NewBlocks: s.compact(found...)},
		})
	}
	return next, sources
}

func (s *site) blocksOf(tenant string) []*metastorev1.BlockMeta {
	return answered(s, s.s.QueryMetadata, &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, EndTime: 1 << 60, Query: "{}"}).GetBlocks()
}

// compactAll works until no level has blocks enough for a job.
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

// deleteSources does what workers do once tombstones are due, but for some objects.
func (s *site) deleteSources(spared func(i int) bool) {
	indexed := slices.Concat(s.blocksOf("a"), s.blocksOf("b")) // a lease may have run out
	for i, block := range s.compacted {
		if !spared(i) && !slices.ContainsFunc(indexed, func(b *metastorev1.BlockMeta) bool { return b.GetId() == block.GetId() }) {
			_ = s.bucket.Delete(s.t.Context(), s.name(block)) // it may be gone
		}
	}
	s.compacted = nil
}

// wantAll demands that queries name only objects that exist, and find each acknowledged profile once.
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

// catchUp runs a command that ends a restore, and has the cluster work on. Without a command it runs skerry rebuild.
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

// workOn checks that the index is whole, and stays so while adds and compaction go on.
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
