package scanner

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

func (g *testGroup) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *testGroup) ranges() (all []*clusterv1.Range) {
	g.check(g.Inspect(func(v statemachine.View) error { all = v.Ranges; return nil }))
	return all
}

// successor returns a range with a new id and epoch.
func successor(r *clusterv1.Range, group, lo, hi uint64) *clusterv1.Range {
	return &clusterv1.Range{RangeId: (r.RangeId*31 + lo>>8 + group) % 1e9, Keyspace: r.Keyspace, GroupId: group, Lo: lo, Hi: hi, Epoch: r.Epoch + 1}
}

func (g *testGroup) rangeAt(point uint64) *clusterv1.Range {
	all := g.ranges()
	return all[slices.IndexFunc(all, func(r *clusterv1.Range) bool { return r.Contains(point) })]
}

func (g *testGroup) split(at uint64) {
	r := g.rangeAt(at)
	split := &raftlogv1.ReplaceRanges{
		OperationId: g.applied, Before: []*clusterv1.Range{r}, After: []*clusterv1.Range{successor(r, g.id, r.Lo, at), successor(r, g.id, at, r.Hi)},
	}
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_REPLACE_RANGES, Payload: split})
}

// move moves the range that has a point to another group.
func (g *testGroup) move(point uint64, to *testGroup) {
	before, operation := g.rangeAt(point), g.applied+to.applied
	step := func(at *testGroup, kind raftlogv1.MoveStep_Step, number uint64, rows []*raftlogv1.MovedRow) bool {
		outcome := &raftlogv1.MoveOutcome{}
		result := at.apply(groups.Command{Kind: raftlogv1.Kind_KIND_MOVE_RANGE, Payload: &raftlogv1.MoveStep{
			Step: kind, OperationId: operation, Copy: operation, Before: before, After: successor(before, to.id, before.Lo, before.Hi),
			Number: number, Rows: rows,
		}})
		g.check(outcome.UnmarshalVT(result.Payload))
		return outcome.More
	}
	step(g, raftlogv1.MoveStep_STEP_OPEN, 0, nil)
	step(g, raftlogv1.MoveStep_STEP_FENCE, 0, nil)
	watch := g.machine.Watch(before, operation)
	defer watch.End()
	state, err := watch.Next()
	g.check(err)
	rows, _, err := state.Whole(nil, math.MaxInt)
	g.check(err)
	g.check(state.Close())
	step(to, raftlogv1.MoveStep_STEP_RECEIVE, 0, nil)
	step(to, raftlogv1.MoveStep_STEP_ROWS, 1, rows)
	step(to, raftlogv1.MoveStep_STEP_COMPLETE, 1, nil)
	step(g, raftlogv1.MoveStep_STEP_SEAL, 0, nil)
	step(to, raftlogv1.MoveStep_STEP_OWN, 0, nil)
	step(g, raftlogv1.MoveStep_STEP_LEAVE, 0, nil)
	for step(g, raftlogv1.MoveStep_STEP_PURGE, 0, nil) {
	}
}

// figures describes all that a search knows, in a fixed order.
func (g *testGroup) figures(s *search) string {
	totals := proto.CloneOf(s.report().totals)
	lines := []string{fmt.Sprint(totals.Counted, totals.BlocksWaiting, totals.BytesWaiting, totals.BlocksTooFew)}
	for start, p := range s.partitions {
		tenants, err := p.last.decode()
		g.check(err)
		for _, t := range tenants {
			lines = append(lines, fmt.Sprint(start, " ", t.Tenant, " ", t.BlocksWaiting, t.BytesSaved, t.BlocksTooFew))
		}
		sizes, err := statemachine.DecodeSizes(p.last.encodedSizes)
		g.check(err)
		for _, size := range sizes.Tenants() {
			lines = append(lines, fmt.Sprint(start, " ", size.Tenant, " has ", size.Blocks, size.ObjectBytes))
		}
		lines = append(lines, fmt.Sprint(start, " lists ", len(p.last.tenants)))
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasSuffix(line, " lists 0") })
	return strings.Join(slices.Sorted(slices.Values(lines)), "\n")
}

// settle checks that the search reads at most some rows, and then knows what a full scan finds, as do the next leader and Usage.
func (g *testGroup) settle(what string, rowsMax int) {
	g.t.Helper()
	if rows := g.passes(false); rows > rowsMax {
		g.t.Errorf("%s: group %d has read %d rows, want at most %d", what, g.id, rows, rowsMax)
	}
	full := &search{group: g, partitions: map[uint64]*partition{}}
	next := &search{group: g, partitions: map[uint64]*partition{}, propose: g.search.propose}
	g.check(full.pass(conditions{now: now, held: true, bounds: bounds{job: 1 << 40}})) // It can neither adopt nor store scans.
	g.check(next.pass(g.search.conditions))
	want := g.figures(full)
	if got, adopted := g.figures(&g.search), g.figures(next); got != want || adopted != want {
		g.t.Fatalf("%s: group %d has the figures\n%s\nand for its next leader\n%s\nwant\n%s", what, g.id, got, adopted, want)
	}
	if rows := rowsPerPass - next.rows; rows > 2*keptRowsMin {
		g.t.Errorf("%s: the next leader of group %d has read %d rows", what, g.id, rows)
	}
	for _, r := range g.ranges() {
		if pages, _ := g.usage(r, 0, 20, map[nodev1.SizeKey]uint64{}); pages > 1 {
			g.t.Errorf("%s: the usage of range %d takes %d pages", what, r.RangeId, pages)
		}
	}
}

// This tests the invariant moves-read-only-what-moves.
func TestMovesReadOnlyWhatMoves(t *testing.T) {
	const days, tenants, few = 3, jobsMax + 10, 50
	source, target := newTestGroup(t), newGroupWithID(t, 3)
	source.format, target.format = clusterv1.MaxFormat, clusterv1.MaxFormat
	for i := range days * tenants {
		source.add(fmt.Sprint(i%tenants), 1+i/tenants, 3)
	}
	for day := range days {
		source.addToShard("0", 1, 1+day, 2)
	}
	settle := func(what string, rowsMax int) {
		t.Helper()
		source.settle(what, rowsMax)
		target.settle(what, rowsMax)
	}
	settle("at first", math.MaxInt)
	lo, hi := clusterv1.TenantSpan("0")
	second := max(clusterv1.TenantPoint("0", 0), clusterv1.TenantPoint("0", 1))
	for _, at := range []uint64{lo, second, hi} {
		source.split(at)
	}
	settle("after splits", 0)
	source.move(lo, target)
	settle("after one shard has moved", few)
	source.move(second, target)
	settle("after the tenant has moved", few)
	target.move(lo, source)
	target.move(second, source)
	settle("after its return", few)

	source.move(lo, target)
	source.move(second, target)
	target.add("0", 2, 1)
	target.add("0", days+1, 3)
	target.move(lo, source)
	target.move(second, source)
	settle("after it has left, grown and returned between two passes", few)

	// The tenant leaves after a scan, and before its result is stored.
	source.add("1", 1, 1)
	propose, leave := source.search.propose, sync.OnceFunc(func() { source.move(lo, target) })
	source.search.propose = func(c groups.Command) (*raftlogv1.Result, error) {
		leave()
		return propose(c)
	}
	source.check(source.search.pass(source.search.conditions))
	source.search = search{group: source, partitions: map[uint64]*partition{}, propose: propose}
	settle("after a move during a scan, and an election", math.MaxInt)
	source.search = search{group: source, partitions: map[uint64]*partition{}, propose: propose}
	settle("after another election", few)
	source.move(second, target)
	settle("after a move with adopted scans", few)
}
