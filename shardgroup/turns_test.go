package shardgroup_test

import (
	"fmt"
	"slices"
	"testing"
	"time"
	"uuid"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/statemachine"
)

// offerSlots polls as a router does.
func offerSlots(t *testing.T, node *shardgroup.Node, slots uint32, spare bool) *nodev1.PollCompactionResponse {
	t.Helper()
	request := pollRequest(slots)
	request.Mode, request.Spare = nodev1.PollMode_POLL_MODE_OFFER, spare
	return retried(t, func() (*nodev1.PollCompactionResponse, error) {
		return node.Service().PollCompaction(t.Context(), request)
	})
}

// wantTurn checks that the tenant "small" has one of the next jobs.
func wantTurn(t *testing.T, node *shardgroup.Node, jobs int, spare bool) {
	t.Helper()
	for range jobs / 4 {
		got := offerSlots(t, node, 4, spare).GetPoll().GetCompactionJobs()
		if slices.ContainsFunc(got, func(job *metastorev1.CompactionJob) bool { return job.GetTenant() == "small" }) {
			return
		}
	}
	t.Errorf("the small tenant has none of the next %d jobs", jobs)
}

func TestTenantsTakeTurns(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	node, m, clock := openAt(t, nil)
	for shard := range 80 {
		add(t, node, m, testBlock(shard, "giant", uint32(shard), 1))
	}
	clock.advance(time.Second)
	add(t, node, m, testBlock(0, "small", 1, 1))
	clock.advance(time.Hour)
	// Routers compare the groups by this age.
	age := func(slots uint32) time.Duration {
		return time.Duration(offerSlots(t, node, slots, false).GetDue().GetLevels()[0].GetAgeNanos())
	}
	if got := age(0); got < 59*time.Minute {
		t.Errorf("a group without any turn has waited for %s, want an hour", got)
	}
	wantTurn(t, node, 12, false)
	clock.advance(5 * time.Second)
	if got := age(0); got < 4*time.Second || got > 6*time.Second {
		t.Errorf("5 s after its turn the backlog has waited for %s", got)
	}
}

// This tests the invariant room-is-left for rewrites.
func TestDeletionPassesALargerOne(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	node, m, _ := openAt(t, func(o *shardgroup.Options) { o.HeartbeatInterval = 50 * time.Millisecond })
	jobs := 0
	for _, tenant := range []struct {
		name         string
		blocks, jobs int
	}{{"giant", 1100, 512}, {"small", 1, 513}} {
		for range tenant.blocks {
			id := ulid.MustNewDefault(blockTime)
			at := int64(id.Time())
			add(t, node, m, makeBlock(id, tenant.name, 1, 3, []part{{tenant.name, "cart", "a", at}, {tenant.name, "shop", "b", at}}))
		}
		_, err := node.Service().DeleteService(t.Context(), &nodev1.DeleteServiceRequest{
			GroupId: dataGroup, Ranges: []*clusterv1.RangeRef{m.Cover(clusterv1.Keyspace_KEYSPACE_TENANT, 0, 0)[0].Ref}, Recorded: true,
			Deletion: &raftlogv1.DeletedService{Tenant: tenant.name, Service: "cart", Until: uint64(blockTime.UnixMilli())},
		})
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the rewrites of "+tenant.name, func() bool {
			_, err := node.Read(t.Context(), dataGroup, statemachine.Inspect{Fn: func(v statemachine.View) error {
				jobs = v.JobsCount
				return nil
			}})
			return err == nil && jobs >= tenant.jobs
		})
	}
	if jobs != 513 {
		t.Errorf("%d rewrites wait, want 512 of the giant and one more", jobs)
	}
	wantTurn(t, node, 72, true)
}

func TestJobBytesBoundsHigherLevels(t *testing.T) {
	slowtest.Skip(t)
	for name, test := range map[string]struct {
		setting, blockBytes uint64
		jobs                string
	}{
		"auto":           {0, 400 << 20, "[10]"},
		"auto, a giant":  {0, 1 << 30, "[2 4 4]"},
		"set":            {5 << 20, 1 << 20, "[5 5]"},
		"blocks over it": {1 << 20, 2 << 20, "[1 1 1 1 1 1 1 1 1 1]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, m, clock := openAt(t, nil)
			id, settings := uuid.New(), &clusterv1.Settings{JobSegments: 40, JobBytes: test.setting}
			change := &nodev1.OperateRequest_ChangeSettings{ChangeSettings: &raftlogv1.ChangeSettings{Settings: settings}}
			wait.For(t, "the settings to be changed", func() bool {
				_, err := node.Service().Operate(t.Context(), &nodev1.OperateRequest{RequestId: id[:], Action: change})
				return err == nil && node.Settings().GetJobSegments() == 40
			})
			for serial := range 20 {
				block := testBlock(serial, "anna", 1, uint32(1+serial%2))
				block.Size = test.blockBytes
				add(t, node, m, block)
			}
			clock.advance(4 * time.Hour)
			var sizes [3][]int
			for _, job := range offerSlots(t, node, 32, false).GetPoll().GetCompactionJobs() {
				sizes[job.GetCompactionLevel()] = append(sizes[job.GetCompactionLevel()], len(job.GetSourceBlocks()))
			}
			for _, got := range sizes[1:] {
				if slices.Sort(got); fmt.Sprint(got) != test.jobs {
					t.Errorf("jobs of %v blocks, want %s", got, test.jobs)
				}
			}
		})
	}
}
