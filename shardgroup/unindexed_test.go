package shardgroup_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// Blocks that are not compacted further stay unindexed. Retention must still delete them.
func TestUnindexedBlocksExpire(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	node, m, clock := openAt(t, func(o *shardgroup.Options) { o.RetentionInterval = time.Millisecond })
	transfer := &raftlogv1.OutgoingTransfer{Stream: 1, Incarnation: 1, Tenant: "anna", Number: 1, Blocks: []*metastorev1.BlockMeta{testBlock(0, "anna", 1, 1)}}
	request := &nodev1.AcceptTransfersRequest{
		GroupId: dataGroup, Range: m.Cover(clusterv1.Keyspace_KEYSPACE_TENANT, 0, 0)[0].Ref,
		Transfers: &raftlogv1.AcceptTransfers{Transfers: []*raftlogv1.OutgoingTransfer{transfer}},
	}
	_, err := node.Service().AcceptTransfers(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	sweeps := func() {
		t.Helper()
		from := node.Sweeps()
		wait.For(t, "sweeps", func() bool { return node.Sweeps() >= from+2 })
	}
	sweeps()
	if blocksLeft(t, node) != "anna" || node.Proposed("accept_paged_transfers") != 1 || node.Proposed("index_blocks") != 0 {
		t.Fatal("the new block is missing, or was indexed")
	}
	clock.advance(32 * 24 * time.Hour)
	sweeps()
	approveAsked(t, node)
	sweeps()
	if blocksLeft(t, node) != "" || len(tombstones(t, node)) != 1 {
		t.Errorf("after its period the block of %q is left, and the tombstones are %v", blocksLeft(t, node), tombstones(t, node))
	}
}

// The cluster's settings limit the number and the total size of the segments in a job.
func TestJobSize(t *testing.T) {
	for name, test := range map[string]struct {
		settings *clusterv1.Settings
		// firstBytes is the size of the first segment. All other segments have 100 KiB.
		firstBytes uint64
		// jobs lists the expected job sizes for 70 segments, before any segment is old enough to force a smaller job.
		jobs, refusal string
	}{
		"default":           {settings: &clusterv1.Settings{}, firstBytes: 1 << 40, jobs: "[20 20 20]"},
		"more segments":     {settings: &clusterv1.Settings{JobSegments: 60}, jobs: "[60]"},
		"not enough yet":    {settings: &clusterv1.Settings{JobSegments: 71}, jobs: "[]"},
		"default bytes":     {settings: &clusterv1.Settings{JobSegments: 60}, firstBytes: clusterv1.DefaultJobBytes, jobs: "[1 60]"},
		"bytes":             {settings: &clusterv1.Settings{JobSegments: 40, JobBytes: 2500 << 10}, firstBytes: 100 << 10, jobs: "[25 25]"},
		"one large segment": {settings: &clusterv1.Settings{JobSegments: 60, JobBytes: 8 << 20}, firstBytes: 1 << 63, jobs: "[1 60]"},
		"too few":           {settings: &clusterv1.Settings{JobSegments: 19}, refusal: "want 20 to 120"},
		"too many":          {settings: &clusterv1.Settings{JobSegments: 121}, refusal: "want 20 to 120"},
		"too small":         {settings: &clusterv1.Settings{JobBytes: 1000}, refusal: "want at least 1MiB"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, m, _ := openAt(t, nil)
			id := uuid.New()
			change := &nodev1.OperateRequest_ChangeSettings{ChangeSettings: &raftlogv1.ChangeSettings{Settings: test.settings}}
			wait.For(t, "the settings to be changed or refused", func() bool {
				_, err := node.Service().Operate(t.Context(), &nodev1.OperateRequest{RequestId: id[:], Action: change})
				if test.refusal != "" {
					return err != nil && strings.Contains(err.Error(), test.refusal)
				}
				return err == nil
			})
			if test.refusal != "" {
				return
			}
			wait.For(t, "the node to know the settings", func() bool { return node.Settings().GetJobSegments() == test.settings.GetJobSegments() })
			for serial := range 70 {
				segment := testBlock(serial, "", 1, 0, "anna")
				segment.Size = 100 << 10
				if serial == 0 {
					segment.Size = test.firstBytes
				}
				add(t, node, m, segment)
			}
			poll(t, node, 8) // this poll creates the jobs, and the next one gets them
			sizes := []int{}
			for _, job := range poll(t, node, 8).GetPoll().GetCompactionJobs() {
				sizes = append(sizes, len(job.GetSourceBlocks()))
			}
			slices.Sort(sizes)
			if fmt.Sprint(sizes) != test.jobs {
				t.Errorf("jobs of %v segments, want %s", sizes, test.jobs)
			}
		})
	}
}
