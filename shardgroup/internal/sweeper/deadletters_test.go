package sweeper

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/storage/objects"
)

// letterBucket lists the given names of each folder, and fails for other folders.
type letterBucket struct {
	objects.Bucket
	folders  map[string][]string
	listings int
}

func (b *letterBucket) List(_ context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	b.listings++
	return func(yield func(objects.Entry, error) bool) {
		names, known := b.folders[options.Prefix]
		if !known {
			yield(objects.Entry{}, errors.New("denied"))
		}
		for _, name := range names {
			if !yield(objects.Entry{Name: name}, nil) {
				return
			}
		}
	}
}

// removalAt returns the removal of an index shard in the nth partition since 1970.
func removalAt(nth time.Duration, tenant string, shard uint32) (r retention.Removal) {
	r.Place = retention.Place{Partition: planner.Time(nth * retention.PartitionDuration), Tenant: tenant, Shard: shard}
	return r
}

// This tests the invariant waiting-letters-keep-their-segments.
func TestLettersHoldOnlyTheirShard(t *testing.T) {
	letter := func(shard uint32, at time.Duration) string {
		return blockobject.DeadLetterOf("", shard, 0, ulid.MustNewDefault(time.Unix(0, int64(at)))).Name()
	}
	const start = 10 * retention.PartitionDuration
	store := &letterBucket{folders: map[string][]string{
		"dlq/1/anonymous/": {"dlq/1/anonymous/.stray", letter(1, start), letter(1, 2*start)},
		"dlq/2/anonymous/": {letter(2, start-time.Millisecond)},
		"dlq/3/anonymous/": nil,
	}}
	held := []retention.Removal{removalAt(10, "", 1), removalAt(11, "", 1), removalAt(9, "", 2), removalAt(1, "", 4)}
	free := []retention.Removal{removalAt(9, "", 1), removalAt(11, "a", 1), removalAt(8, "", 2), removalAt(11, "", 3), removalAt(1, "a", 5)}
	s := &groupSweeper{log: zap.NewNop()}
	if got := s.spareDeadLetters(t.Context(), store, slices.Concat(held, free)); !slices.Equal(got, free) || store.listings != 4 {
		t.Errorf("after %d listings the removals are %v", store.listings, got)
	}
	if got := s.spareDeadLetters(t.Context(), nil, slices.Clone(held)); !slices.Equal(got, held) {
		t.Errorf("without a bucket the removals are %v", got)
	}
}

func TestLetterRecoveredAfterThePlan(t *testing.T) {
	all := []retention.Removal{removalAt(10, "", 1), removalAt(11, "", 1), removalAt(9, "", 1), removalAt(11, "a", 1)}
	const seconds = uint64(retention.PartitionDuration / time.Second)
	for kept, changed := range map[int][]uint64{0: nil, 2: {20 * seconds, 10 * seconds}} {
		plan := retention.Plan{Remove: slices.Clone(all)}
		if spareRecovered(&plan, changed); !slices.Equal(plan.Remove, all[kept:]) || plan.Doubtful != (kept > 0) {
			t.Errorf("after changes of %v the plan is %+v", changed, plan)
		}
	}
}

type rowsView struct {
	endlessView
	row retention.Row
}

func (v rowsView) Rows(retention.Place) iter.Seq2[retention.Row, error] {
	return func(yield func(retention.Row, error) bool) { yield(v.row, nil) }
}

func (rowsView) OldestLive(string, uint32) (planner.Time, bool, error) { return 0, false, nil }

func (rowsView) TenantsOf(planner.Time, uint32) iter.Seq2[retention.TenantEnd, error] {
	return func(func(retention.TenantEnd, error) bool) {}
}

func TestGarbageThatHasWaitedNeedsNoApproval(t *testing.T) {
	now, config := planner.Time(100*day), retention.Defaults()
	config.Record = &retention.Record{At: now.Add(-time.Minute), Seen: 9}
	for row, questions := range map[retention.Row]int{
		{Place: removalAt(1, "", 1).Place}:             0,
		{Place: removalAt(1, "", 1).Place, Blocks: 1}:  1,
		{Place: removalAt(1, "a", 1).Place}:            0,
		{Place: removalAt(1, "a", 1).Place, Blocks: 1}: 1,
	} {
		plan, err := retention.Make(yieldingView{rowsView{row: row}, t.Context()}, config, now, retention.Place{})
		if err != nil || len(plan.Questions) != questions || len(plan.Remove) != 1-questions {
			t.Errorf("%+v: %v, %+v", row, err, plan)
		}
		for _, q := range plan.Questions {
			if q.Reason.Code != planner.PeriodShortened {
				t.Errorf("%+v: the reason is %v", row, q.Reason)
			}
		}
	}
}
