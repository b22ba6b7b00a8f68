package scanner

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/retention"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
)

// partitionEnd is the end of the partition to which addSix adds blocks.
var partitionEnd = time.Date(2029, 12, 31, 6, 0, 0, 0, time.UTC)

// minute returns a time in the last hour of that partition, in Unix milliseconds.
func minute(n int) uint64 {
	return uint64(partitionEnd.Add(time.Duration(n-60) * time.Minute).UnixMilli())
}

// addSix adds blocks of the tenant acme to shard 7, in the minutes 0 to 5. The function change may be nil.
func (g *testGroup) addSix(change func(minute int, block *metastorev1.BlockMeta)) {
	for n := range 6 {
		block := &metastorev1.BlockMeta{
			Id: ulid.MustNew(minute(n), nil).String(), Tenant: 1, Shard: 7, CompactionLevel: 3, Size: 10,
			MinTime: int64(minute(n)), MaxTime: int64(minute(n)),
			StringTable: []string{"", "acme"}, Datasets: []*metastorev1.Dataset{{Tenant: 1, Size: 5}},
		}
		if change != nil {
			change(n, block)
		}
		g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK, Range: whole, Payload: block})
	}
}

// merges runs some passes, and describes the group's jobs by the minutes of their sources.
func (g *testGroup) merges(c conditions) string {
	for range 3 {
		if err := g.search.pass(c); err != nil {
			g.t.Fatal(err)
		}
	}
	var all [][]uint64
	for _, state := range g.jobs() {
		var minutes []uint64
		for _, id := range state.Job.Sources {
			minutes = append(minutes, (ulid.MustParse(id).Time()-minute(0))/60_000)
		}
		all = append(all, minutes)
	}
	slices.SortFunc(all, slices.Compare)
	return fmt.Sprint(all)
}

const noMerge, oneMerge, twoMerges = "[]", "[[0 1 2 3 4 5]]", "[[0 1 2] [3 4 5]]"

// A result has the id of its first source, so a deletion between the sources would hide the service's later data too.
func TestNoMergeSpansADeletionOfItsTenant(t *testing.T) {
	for tenant, want := range map[string]string{"acme": twoMerges, "bolt": oneMerge} {
		g := newTestGroup(t)
		g.addSix(nil)
		deletion := &raftlogv1.DeletedService{Tenant: tenant, Service: "cart", Until: minute(2)}
		g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_DELETE_SERVICE, Range: whole, Payload: deletion})
		if got := g.merges(conditions{now: now, enabled: true}); got != want {
			t.Errorf("after a deletion in %s the merges are %s, want %s", tenant, got, want)
		}
	}
}

// A result that reaches across a window would be hidden whole (invariant windows-hold).
func TestNoMergeSpansAWindow(t *testing.T) {
	for after, want := range map[int]string{2: twoMerges, 5: oneMerge} {
		g := newTestGroup(t)
		g.addSix(nil)
		gap := int64(minute(after)) + 1
		deletion := &raftlogv1.DeletedService{Tenant: "acme", Service: "cart", Until: minute(9), From: gap, To: gap}
		g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_DELETE_SERVICE_WINDOW, Range: whole, Payload: deletion})
		if got := g.merges(conditions{now: now, enabled: true}); got != want {
			t.Errorf("with a window after minute %d the merges are %s, want %s", after, got, want)
		}
	}
}

func TestMergesFollowTheSizesAndTimesOfBlocks(t *testing.T) {
	for name, change := range map[string]func(int, *metastorev1.BlockMeta){
		"large objects": func(_ int, b *metastorev1.BlockMeta) { b.Size = 40 << 20 },
		"large profiles": func(_ int, b *metastorev1.BlockMeta) {
			b.Size = 1 << 20
			b.Datasets[0].Size = 300<<10 + 2
			b.Datasets[0].TableOfContents = []uint64{0, 300 << 10, 300<<10 + 1}
		},
		"long data": func(n int, b *metastorev1.BlockMeta) {
			if n >= 3 {
				b.MaxTime += (12*time.Hour - 2*time.Minute).Milliseconds()
			}
		},
	} {
		g := newTestGroup(t)
		g.addSix(change)
		if got := g.merges(conditions{now: now, enabled: true}); got != twoMerges {
			t.Errorf("%s: the merges are %s, want %s", name, got, twoMerges)
		}
	}
}

func TestMergesWaitForTheirConditions(t *testing.T) {
	expiring := retention.Periods{Overrides: map[string]time.Duration{"acme": 30 * time.Hour}}
	for name, c := range map[string]conditions{
		"turned off":      {now: now},
		"held":            {now: now, enabled: true, held: true},
		"too young":       {now: partitionEnd.Add(compaction.MergeAfter - time.Second), enabled: true},
		"about to expire": {now: now, enabled: true, periods: expiring},
	} {
		g := newTestGroup(t)
		g.addSix(nil)
		before := g.merges(c)
		if after := g.merges(conditions{now: now, enabled: true}); before != noMerge || after != oneMerge {
			t.Errorf("%s: the merges are %s, and afterwards %s", name, before, after)
		}
	}
}

func TestMergesWaitForLowerLevelsOnlyForAWhile(t *testing.T) {
	g := newTestGroup(t)
	g.addSix(func(n int, b *metastorev1.BlockMeta) {
		if n == 5 {
			b.CompactionLevel = 2
		}
	})
	latest := partitionEnd.Add(compaction.MergeLatest)
	before := g.merges(conditions{now: latest.Add(-time.Second), enabled: true})
	if after := g.merges(conditions{now: latest, enabled: true}); before != noMerge || after != "[[0 1 2 3 4]]" {
		t.Errorf("the merges are %s, and afterwards %s", before, after)
	}
}

func TestPausedGroupGetsNoMerges(t *testing.T) {
	g := newTestGroup(t)
	g.addSix(nil)
	pause := &raftlogv1.ControlCompaction{Action: raftlogv1.ControlCompaction_ACTION_PAUSE}
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_CONTROL_COMPACTION, Payload: pause})
	if got := g.merges(conditions{now: now, enabled: true}); got != noMerge || g.search.report().totals.BlocksWaiting != 6 {
		t.Errorf("the merges are %s; %v", got, g.search.report().totals)
	}
}

// Turning merging off cancels the merges that wait, and lets those finish that a worker runs.
func TestRunningMergeOutlastsTheSetting(t *testing.T) {
	g := newTestGroup(t)
	g.addSix(func(_ int, b *metastorev1.BlockMeta) { b.Size = 40 << 20 })
	g.passes(true)
	running := g.jobs()[0]
	lease := &raftlogv1.JobLease{
		Job: &raftlogv1.JobRef{Name: running.Job.Name, Revision: running.Revision}, Token: 1, ExpiresAt: now.Add(time.Minute).UnixNano(),
	}
	decision := &raftlogv1.CompactionDecision{LeaderEpoch: 1, Assign: []*raftlogv1.JobLease{lease}}
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_DECIDE_COMPACTION, Payload: decision})
	g.passes(false)
	if left := g.jobs(); len(left) != 1 || left[0].Job.Name != running.Job.Name {
		t.Errorf("the jobs are %v, want only %s", left, running.Job.Name)
	}
}
