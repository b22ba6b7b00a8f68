package clustertest

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/internal/clustertest/workload"
	"github.com/skerrydb/skerry/internal/merge"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

var makeOldData = flag.String("olddata.make", "", "binary that TestMakeOldData makes data directories with")

// How many blocks and segments the clients add before the data directories are archived.
const (
	oldBlocks   = 150
	oldSegments = 300
)

// TestMakeOldData regenerates the archives that TestOldData uses.
func TestMakeOldData(t *testing.T) {
	if *makeOldData == "" {
		t.Skip("makes files, with -olddata.make BINARY")
	}
	must(t, os.MkdirAll(oldData, 0o755))
	for name, prepare := range sites {
		t.Run(name, func(t *testing.T) {
			for !madeOldData(t, name, prepare) {
				t.Log("nothing was on its way to tenants when the processes were killed: again")
			}
		})
	}
}

// madeOldData creates one archive, and reports whether its data directories contain pending transfers.
func madeOldData(t *testing.T, name string, prepare func(*testing.T, string, string) *site) bool {
	t.Helper()
	s := prepare(t, *makeOldData, t.TempDir())
	conn := s.start(t)
	s.run(t, "bench", "load", "-shape", "real", "-blocks", fmt.Sprint(oldBlocks), "-tenants", "4", "-shards", "2", "-days", "2", "-callers", "4")
	s.add(t, oldSegments, 2)
	s.run(t, "tenants", "delete", "tenant-1", "-confirm", "tenant-1")
	s.run(t, "tenants", "delete", "tenant-4", "-confirm", "tenant-4")
	for _, r := range rangesOf(t.Context(), t, conn)[:2] {
		id, _, _ := strings.Cut(strings.TrimPrefix(r, "range "), ":")
		s.run(t, "ranges", "split", id, "-wait")
	}
	// Run no compaction workers while these segments are added, so that the segments are left for leaveJobs to compact.
	s.add(t, oldSegments, -1)
	until := time.Now().UnixMilli()
	leaveJobs(t, conn)
	s.end(t)
	archive := filepath.Join(oldData, name+".tar.zst")
	pack(t, archive, s.folders)

	// Record the expected responses by running the old release on a copy of the archive.
	s = prepare(t, *makeOldData, t.TempDir())
	unpackSite(t, s, archive)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, s.resume(ctx))
	conn = dialed(t, s.address)
	moving := outboxes(t, conn) > 0
	awaitDelivered(t, conn)
	lines := append([]string{fmt.Sprintf("until %d", until)}, allAnswers(t, conn)...)
	must(t, os.WriteFile(filepath.Join(oldData, name+".txt"), []byte(strings.Join(lines, "\n")+"\n"), 0o644))
	return moving
}

// add runs writers until count segments and blocks have been added.
func (s *site) add(t *testing.T, count, workers int) {
	t.Helper()
	w, err := workload.New(workload.Options{Routers: []string{s.address}, Workers: workers, Readers: -1, Pace: 5 * time.Millisecond})
	must(t, err)
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan struct{})
	go func() { w.Run(ctx); close(ended) }()
	soon(t, "the blocks to be there", func() bool { return w.Outcomes()["add OK"] >= count })
	cancel()
	<-ended
}

// leaveJobs takes compaction jobs, completes half of them, and leaves the others in progress.
func leaveJobs(t *testing.T, conn *grpc.ClientConn) {
	t.Helper()
	compactor := metastorev1.NewCompactionServiceClient(conn)
	given, err := compactor.PollCompactionJobs(t.Context(), &metastorev1.PollCompactionJobsRequest{JobCapacity: 16})
	must(t, err)
	tokens := map[string]uint64{}
	for _, assignment := range given.GetAssignments() {
		tokens[assignment.GetName()] = assignment.GetToken()
	}
	if len(given.GetCompactionJobs()) < 4 {
		t.Fatalf("%d jobs, want more", len(given.GetCompactionJobs()))
	}
	report := &metastorev1.PollCompactionJobsRequest{}
	for _, job := range given.GetCompactionJobs()[:len(given.GetCompactionJobs())/2] {
		list := &metastorev1.BlockList{Tenant: job.GetTenant(), Shard: job.GetShard(), Blocks: job.GetSourceBlocks()}
		sources, err := metastorev1.NewIndexServiceClient(conn).GetBlockMetadata(t.Context(), &metastorev1.GetBlockMetadataRequest{Blocks: list})
		must(t, err)
		report.StatusUpdates = append(report.StatusUpdates, &metastorev1.CompactionJobStatusUpdate{
			Name: job.GetName(), Token: tokens[job.GetName()], Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS,
			CompactedBlocks: &metastorev1.CompactedBlocks{SourceBlocks: list, NewBlocks: merge.Blocks(job, tokens[job.GetName()], sources.GetBlocks(), false)},
		})
	}
	_, err = compactor.PollCompactionJobs(t.Context(), report)
	must(t, err)
}
