package scanner

import (
	"fmt"
	"slices"
	"testing"
	"time"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

var (
	now   = time.Date(2030, 1, 1, 5, 0, 0, 0, time.UTC)
	whole = &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1}
)

// testGroup is a state machine with a leader's search.
type testGroup struct {
	t       *testing.T
	id      uint64
	machine *statemachine.Machine
	applied uint64
	search  search
	format  uint32
	bounds  bounds
}

func newTestGroup(t *testing.T, ranges ...*clusterv1.Range) *testGroup {
	if ranges == nil {
		ranges = []*clusterv1.Range{{RangeId: 1, Keyspace: whole.Keyspace, GroupId: 2, Epoch: 1}}
	}
	return newGroupWithID(t, 2, ranges...)
}

func newGroupWithID(t *testing.T, id uint64, ranges ...*clusterv1.Range) *testGroup {
	db := kvtest.Of(t, kvtest.Engine(t, kv.EngineOptions{Durability: kv.NoWAL}), id)
	g := &testGroup{t: t, id: id, machine: statemachine.NewData(db, statemachine.NewCache(8<<20))}
	g.search = search{group: g, partitions: map[uint64]*partition{}}
	g.search.propose = func(c groups.Command) (*raftlogv1.Result, error) { return g.apply(c), nil }
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_INIT_GROUP, Payload: &raftlogv1.InitGroup{ClusterId: "c", GroupId: id, Ranges: ranges}})
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_CLAIM_LEADERSHIP, Payload: &raftlogv1.ClaimLeadership{NodeId: "n", Term: 1}})
	return g
}

func (g *testGroup) Inspect(fn func(statemachine.View) error) error {
	_, err := g.machine.Lookup(statemachine.Inspect{Fn: fn})
	return err
}

func (g *testGroup) apply(c groups.Command) *raftlogv1.Result {
	payload, _ := c.Payload.MarshalVT()
	command := &raftlogv1.Command{Kind: c.Kind, Range: c.Range, Payload: payload, RequestId: make([]byte, 16)}
	entry, _ := (&raftlogv1.Entry{ProposedAt: uint64(now.UnixNano()), Commands: []*raftlogv1.Command{command}}).MarshalVT()
	g.applied++
	applied, err := g.machine.Update([]sm.Entry{{Index: g.applied, Cmd: entry}})
	results := &raftlogv1.Results{}
	if err != nil || results.UnmarshalVT(applied[0].Result.Data) != nil || groups.Refusal(results.Results[0]) != nil {
		g.t.Fatal(c.Kind, err, results)
	}
	return results.Results[0]
}

func (g *testGroup) add(tenant string, daysAgo, blocks int) []string {
	return g.addToShard(tenant, 0, daysAgo, blocks)
}

func (g *testGroup) addToShard(tenant string, shard uint32, daysAgo, blocks int) (ids []string) {
	for range blocks {
		block := &metastorev1.BlockMeta{
			Id: ulid.MustNewDefault(now.AddDate(0, 0, -daysAgo)).String(), Tenant: 1, Shard: shard, CompactionLevel: 3, Size: 10,
			StringTable: []string{"", tenant}, Datasets: []*metastorev1.Dataset{{Tenant: 1, Size: 5}},
		}
		span := clusterv1.RefAt(g.ranges(), tenant, shard)
		g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK, Range: span, Payload: block})
		ids = append(ids, block.Id)
	}
	return ids
}

// passes returns the number of rows that some passes read.
func (g *testGroup) passes(enabled bool) (rows int) {
	for range 5 {
		if err := g.search.pass(conditions{now: now, enabled: enabled, format: g.format, bounds: g.bounds}); err != nil {
			g.t.Fatal(err)
		}
		rows += rowsPerPass - g.search.rows
	}
	return rows
}

func (g *testGroup) jobs() (all []*raftlogv1.JobState) {
	if err := g.Inspect(func(v statemachine.View) error {
		return v.Jobs.All(func(state *raftlogv1.JobState) error { all = append(all, state); return nil })
	}); err != nil {
		g.t.Fatal(err)
	}
	return all
}

// This tests the invariant settled-partitions-are-not-read.
func TestSearchReadsOnlyWhatHasChanged(t *testing.T) {
	for _, days := range []int{10, 100} {
		g := newTestGroup(t)
		for day := range days {
			g.add("acme", 1+day, 3)
		}
		first, idle := g.passes(false), g.passes(false)
		g.add("acme", 5, 1)
		late := g.passes(false)
		if first != 4*days || idle != 0 || late != 5 || g.search.report().totals.BlocksWaiting != uint64(3*days+1) {
			t.Errorf("%d days: %d rows at first, %d without a change, %d after a late block; %v", days, first, idle, late, g.search.report().totals)
		}
	}
}

func TestFillingPartitionIsCountedSeldom(t *testing.T) {
	g := newTestGroup(t)
	var scans []int
	for pass := range fillingMax + 12 {
		if pass < fillingMax+10 {
			g.add("acme", 1, 1)
		}
		g.check(g.search.pass(conditions{now: now}))
		if g.search.rows < rowsPerPass {
			scans = append(scans, pass)
		}
	}
	status := g.search.report().totals
	if !slices.Equal(scans, []int{0, fillingMax - 1, fillingMax + 10}) || status.BlocksWaiting+status.BlocksTooFew != fillingMax+10 {
		t.Errorf("the passes %v have scanned; %v", scans, status)
	}
}

// This tests the invariants new-leaders-read-only-changes and kept-scans-are-current.
func TestNewLeaderReadsOnlyWhatHasChanged(t *testing.T) {
	const tenants, partitionRows = 25, 4 * 25
	for _, days := range []int{2, 20} {
		g := newTestGroup(t)
		g.format = clusterv1.MaxFormat
		for i := range days * tenants {
			g.add(fmt.Sprint(i%tenants), 1+i/tenants, 3)
		}
		waiting, propose := 3*days*tenants, g.search.propose
		elect := func(what string, want int) {
			g.search = search{group: g, partitions: map[uint64]*partition{}, propose: propose}
			rows, report := g.passes(false), g.search.report()
			listed, _ := g.tenants(100)
			if rows != want || !report.totals.Counted || report.totals.BlocksWaiting != uint64(waiting) || len(listed) != tenants {
				t.Errorf("%d days, %s: %d rows, want %d; %v", days, what, rows, want, report.totals)
			}
		}
		late := func() {
			g.add("0", 1, 1)
			waiting++
		}
		elect("at first", days*partitionRows)
		elect("without a change", 0)
		g.bounds.job = 1 << 30
		elect("with other settings", days*partitionRows)
		// A block arrives just before the announcement or the result, and then the leader ends.
		for step := range 2 {
			late()
			g.search.propose = func(c groups.Command) (*raftlogv1.Result, error) {
				if hasResult := len(c.Payload.(*raftlogv1.KeptScan).Result) > 0; hasResult == (step == 1) {
					late()
				}
				return propose(c)
			}
			if err := g.search.pass(g.search.conditions); err != nil {
				t.Fatal(err)
			}
			elect("after a late block", partitionRows+2*(step+1))
		}
		if g.passes(true); len(g.jobs()) == 0 {
			t.Error("the kept scans have led to no job")
		}
	}
}

// usage adds up the pages of a range into rows of blocks by tenant and day, and returns the number of pages and the longest.
func (g *testGroup) usage(r *clusterv1.Range, by nodev1.Breakdown, shards int, into map[nodev1.SizeKey]uint64) (pages, longest int) {
	for request := (&nodev1.TenantSizesRequest{Lo: r.GetLo(), Hi: r.GetHi(), By: by}); pages == 0 || request.Lo != 0; pages++ {
		err := g.Inspect(func(v statemachine.View) error {
			page, err := v.Usage(g.t.Context(), request, shards, now)
			for _, size := range page.GetTenants() {
				into[nodev1.SizeKey{Tenant: size.Tenant, Day: size.Day}] += size.Blocks
			}
			request.Lo, longest = page.GetNext(), max(longest, len(page.GetTenants()))
			return err
		})
		if err != nil {
			g.t.Fatal(err)
		}
	}
	return pages, longest
}

// A count reads only the index shards of changed partitions, so its pages do not grow with the index.
func TestUsageReadsKeptSizes(t *testing.T) {
	const tenants = 10
	split := max(clusterv1.TenantPoint("split", 0), clusterv1.TenantPoint("split", 1))
	for _, days := range []int{4, 40} {
		g := newTestGroup(t,
			&clusterv1.Range{RangeId: 1, Keyspace: whole.Keyspace, GroupId: 2, Epoch: 1, Hi: split},
			&clusterv1.Range{RangeId: 2, Keyspace: whole.Keyspace, GroupId: 2, Epoch: 1, Lo: split})
		g.format = clusterv1.MaxFormat
		for i := range days * tenants {
			g.add(fmt.Sprint(i%tenants), 1+i/tenants, 2)
		}
		g.addToShard("split", 0, 2, 1)
		g.addToShard("split", 1, 2, 2)
		g.passes(false)
		g.add("0", 1, 1)
		g.add("0", 3, 1)
		for shards, pagesMax := range map[int]int{1: tenants + 2, 100: 2} {
			blocks, pages := map[nodev1.SizeKey]uint64{}, 0
			for _, r := range g.search.ranges {
				n, _ := g.usage(r, nodev1.Breakdown_BREAKDOWN_TENANT, shards, blocks)
				pages += n
			}
			of := func(tenant string) int { return int(blocks[nodev1.SizeKey{Tenant: tenant}]) }
			if pages > pagesMax || len(blocks) != tenants+1 || of("split") != 3 || of("0") != 2*days+2 || of("1") != 2*days {
				t.Errorf("%d days: %d pages of %d shards have %v", days, pages, shards, blocks)
			}
		}
		if pages, _ := g.usage(g.search.ranges[0], 0, 10, map[nodev1.SizeKey]uint64{}); pages != 1 {
			t.Errorf("%d days take %d pages", days, pages)
		}
	}
}

// A count by day comes from the kept sizes too, in several pages if one would have too many rows.
func TestUsageByDayReadsKeptSizes(t *testing.T) {
	const tenants, days = 20, 6
	g := newTestGroup(t)
	g.format = clusterv1.MaxFormat
	for i := range days * tenants {
		g.add(fmt.Sprint(i%tenants), 1+i/tenants, 1+i/tenants)
	}
	g.passes(false)
	for shards, rowsMax := range map[int]int{1: 2*32 + tenants, 4: days * tenants} {
		blocks := map[nodev1.SizeKey]uint64{}
		pages, longest := g.usage(nil, nodev1.Breakdown_BREAKDOWN_DAY, shards, blocks)
		if len(blocks) != days*tenants || longest > rowsMax || (pages == 1) != (shards == 4) || pages > tenants/2 {
			t.Errorf("%d pages of %d shards have %d rows, and one of them %d", pages, shards, len(blocks), longest)
		}
		for key, n := range blocks {
			if age := now.Sub(time.Unix(key.Day, 0)) / (24 * time.Hour); n != uint64(age) {
				t.Errorf("%v has %d blocks", key, n)
			}
		}
	}
}

func TestSearchKeepsFewJobs(t *testing.T) {
	g := newTestGroup(t)
	for tenant := range 2 * jobsMax {
		g.add(fmt.Sprint(tenant), 1, 3)
	}
	g.passes(true)
	if rows := g.passes(true); rows > 0 || len(g.jobs()) != jobsMax || g.search.report().totals.BlocksWaiting != 6*jobsMax {
		t.Errorf("%d rows were read beside %d jobs; %v", rows, len(g.jobs()), g.search.report().totals)
	}
	if g.passes(false); len(g.jobs()) > 0 {
		t.Errorf("%d jobs wait while merging is off", len(g.jobs()))
	}
}

// This tests the invariant room-is-left.
func TestBacklogLeavesRoomForOtherTenants(t *testing.T) {
	g := newTestGroup(t)
	for shard := range uint32(jobsMax) {
		g.addToShard("giant", shard, 1, 3)
	}
	g.add("giant", 2, 3)
	g.passes(true)
	g.add("small", 2, 3)
	g.passes(true)
	jobs := map[string]int{}
	for _, state := range g.jobs() {
		jobs[state.Job.Tenant]++
	}
	status := g.search.report().totals
	if rows := g.passes(true); rows > 0 || jobs["giant"] != jobsMax/2 || jobs["small"] != 1 || status.BlocksWaiting != 3*jobsMax+6 {
		t.Errorf("%d rows were read beside the jobs %v; %v", rows, jobs, status)
	}
	for _, state := range g.jobs() {
		cancel := &raftlogv1.ControlCompaction{Action: raftlogv1.ControlCompaction_ACTION_CANCEL_JOB, Job: state.Job.Name}
		g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_CONTROL_COMPACTION, Payload: cancel})
	}
	if g.passes(true); len(g.jobs()) != jobsMax/2+1 {
		t.Errorf("%d jobs were created once there was room again", len(g.jobs()))
	}
}

// A removal or rewrite cancels a merge that waits, and waits for one that runs. No block is ever in two jobs.
func TestMergesYieldUnlessTheyRun(t *testing.T) {
	for _, runs := range []bool{false, true} {
		for _, rewrites := range []bool{false, true} {
			g := newTestGroup(t)
			ids := g.add("acme", 1, 3)
			g.passes(true)
			if state := g.jobs()[0]; runs {
				lease := &raftlogv1.JobLease{
					Job: &raftlogv1.JobRef{Name: state.Job.Name, Revision: state.Revision}, Token: 1, ExpiresAt: now.Add(time.Minute).UnixNano(),
				}
				decision := &raftlogv1.CompactionDecision{LeaderEpoch: 1, Assign: []*raftlogv1.JobLease{lease}}
				g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_DECIDE_COMPACTION, Payload: decision})
			}
			c := groups.Command{Kind: raftlogv1.Kind_KIND_REMOVE_BLOCKS, Range: whole, Payload: &raftlogv1.RemoveBlocks{Tenant: "acme", Blocks: ids[:1]}}
			if rewrites {
				c.Kind = raftlogv1.Kind_KIND_REWRITE_BLOCK
				c.Payload = &raftlogv1.CompactionJob{Tenant: "acme", Level: 3, Sources: ids[:1]}
			}
			g.apply(c)
			g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_MERGE_BLOCKS, Range: whole, Payload: &raftlogv1.RemoveBlocks{Tenant: "acme", Blocks: ids[:2]}})
			jobs, want := g.jobs(), 0
			if runs || rewrites {
				want = 1
			}
			if len(jobs) != want || want == 1 && jobs[0].Job.Merge != runs {
				t.Errorf("%v while the merge runs (%v): %v", c.Kind, runs, jobs)
			}
		}
	}
}
