package compaction

import (
	"cmp"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
)

// segmentQueue is a View with one shard, whose n-th segment was queued at the time n.
type segmentQueue struct {
	segments int
	bytes    uint64
}

func (q segmentQueue) OldestKeys(level uint32) iter.Seq2[Key, error] { return q.FullKeys(level, 1, 0) }

func (q segmentQueue) FullKeys(level uint32, blocksMin int, from planner.Time) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		if level == 0 && q.segments >= blocksMin && from <= 1 {
			yield(Key{Oldest: 1, Blocks: q.segments}, nil)
		}
	}
}

func (q segmentQueue) Blocks(_ uint32, _ string, _ uint32, after Place) iter.Seq2[Place, error] {
	return func(yield func(Place, error) bool) {
		for at := after.At + 1; int(at) <= q.segments; at++ {
			if !yield(Place{At: at, ID: ulid.MustNew(uint64(at), nil).String()}, nil) {
				return
			}
		}
	}
}

func (q segmentQueue) BlockBytes(string, uint32, string) (uint64, error) { return q.bytes, nil }
func (q segmentQueue) BlockDatasets(string, uint32, string, func(Dataset)) (uint64, error) {
	return q.bytes, nil
}
func (segmentQueue) KeysFrom(Key, bool) iter.Seq2[Key, error]                    { panic("these tests take no turns") }
func (segmentQueue) Decides(string, uint32) bool                                 { return true }
func (segmentQueue) Classes(string, uint32, []string) (map[string]string, error) { return nil, nil }

func (segmentQueue) CutoffsOf(string) ([]uint64, error)      { return nil, nil }
func (segmentQueue) Returned(uint32) iter.Seq2[Batch, error] { return func(func(Batch, error) bool) {} }
func (segmentQueue) Tombstones() iter.Seq2[Tombstone, error] {
	return func(func(Tombstone, error) bool) {}
}
func (segmentQueue) OutboxFull(uint32) (bool, error) { return false, nil }

// mixedQueue is a segmentQueue whose segments have datasets.
type mixedQueue struct {
	segmentQueue
	// Each segment has a light service of one of the tenants, which take turns, and the given other datasets.
	tenants int
	others  []Dataset
}

func (q mixedQueue) BlockDatasets(_ string, _ uint32, id string, fn func(Dataset)) (uint64, error) {
	n := int(ulid.MustParse(id).Time())
	fn(Dataset{Tenant: fmt.Sprint(n % q.tenants), Service: fmt.Sprint(n % 30), ProfileBytes: 5000, SymbolBytes: 15_000})
	for _, d := range q.others {
		fn(d)
	}
	return q.bytes, nil
}

// planSizes returns the sizes of the planned jobs, and the Fitting of the first.
func planSizes(t *testing.T, view View, config Config, now planner.Time) (sizes []int, fitting int) {
	t.Helper()
	plan, err := Make(view, config, now, 10)
	if err != nil {
		t.Fatal(err)
	}
	for _, job := range plan.Jobs {
		sizes = append(sizes, len(job.Sources))
		fitting = cmp.Or(fitting, job.Fitting)
	}
	if due, _ := CountDue(view, config, now, 0, 10); (due.Jobs == 0) != (len(sizes) == 0) {
		t.Errorf("%d jobs count as due, but the plan has %v", due.Jobs, sizes)
	}
	return sizes, fitting
}

const overdue = planner.Time(time.Minute)

// This tests the invariant large-jobs-are-light.
func TestLargeJobs(t *testing.T) {
	queue := func(segments, tenants int, bytes uint64, others ...Dataset) mixedQueue {
		return mixedQueue{segmentQueue{segments, bytes}, tenants, others}
	}
	heavy := Dataset{Tenant: "0", Service: "heap", ProfileBytes: 20_000, SymbolBytes: 200_000}
	busy := Dataset{Tenant: "0", Service: "busy", ProfileBytes: 5000, SymbolBytes: 15_000}
	sampled := Dataset{Tenant: "9", Service: "many samples", ProfileBytes: 14_000}
	for name, test := range map[string]struct {
		queue    mixedQueue
		awaited  int
		now      planner.Time
		jobBytes uint64
		want     string
	}{
		"one tenant":               {queue: queue(70, 1, 1), want: "[20 20 20] 20"},
		"one tenant's backlog":     {queue: queue(70, 1, 1), now: overdue, want: "[70] 20"},
		"a lone heavy service":     {queue: queue(45, 1, 1, heavy), now: overdue, want: "[20 20 5] 20"},
		"four tenants":             {queue: queue(45, 4, 1), want: "[20 20] 20"},
		"a first job":              {queue: queue(25, 5, 1), want: "[25] 120"},
		"a shard waits":            {queue: queue(119, 5, 1), awaited: 120, want: "[] 0"},
		"a full job":               {queue: queue(150, 5, 1), awaited: 120, want: "[150] 120"},
		"a quiet shard":            {queue: queue(25, 5, 1), awaited: 120, now: overdue, want: "[25] 120"},
		"a backlog":                {queue: queue(250, 5, 1), now: overdue, want: "[240 10] 120"},
		"a heavy service":          {queue: queue(45, 50, 1, heavy), awaited: 120, now: overdue, want: "[20 20 5] 20"},
		"a service in all":         {queue: queue(100, 50, 1, busy), awaited: 40, want: "[40 40] 40"},
		"a tenant of many samples": {queue: queue(60, 5, 1, sampled), now: overdue, want: "[28 28 4] 28"},
		"large segments":           {queue: queue(70, 5, 1<<20), now: overdue, want: "[35 35] 35"},
		"huge segments":            {queue: queue(45, 5, 1<<63), now: overdue, want: "[20 20 5] 20"},
		"a lower limit":            {queue: queue(25, 5, 1<<20), now: overdue, jobBytes: 10 << 20, want: "[10 10 5] 20"},
		"a limit that awaits less": {queue: queue(20, 5, 1<<10), jobBytes: 30 << 10, want: "[20] 30"},
		"a tiny limit":             {queue: queue(2, 5, 2<<20), now: overdue, jobBytes: 1 << 20, want: "[1 1] 20"},
		"a generous limit":         {queue: queue(40, 5, 1<<20), now: overdue, jobBytes: 1 << 30, want: "[35 5] 35"},
	} {
		config := Defaults()
		config.Awaited = func(uint32) int { return test.awaited }
		config.SegmentBytesMax = test.jobBytes
		sizes, fitting := planSizes(t, test.queue, config, test.now)
		if got := fmt.Sprint(sizes, fitting); got != test.want {
			t.Errorf("%s: the sizes of the jobs and their Fitting are %s, want %s", name, got, test.want)
		}
		why := WhyKey(Key{Oldest: 1, Blocks: test.queue.segments}, config, test.now, false)
		if waits := len(sizes) == 0; waits != (why.Want == 120) {
			t.Errorf("%s: the queue's reason is %v", name, why)
		}
	}
}

func TestFixedJobSizeIgnoresMemory(t *testing.T) {
	config := Defaults()
	config.Levels[0].BlocksMax = 60
	view := mixedQueue{segmentQueue{130, 4 << 20}, 1, nil}
	if sizes, _ := planSizes(t, view, config, 0); fmt.Sprint(sizes) != "[60 60]" {
		t.Errorf("jobs of %v segments", sizes)
	}
}

// blockQueue is a View with one tenant's queue of level 1. Each block has the same dataset.
type blockQueue struct {
	segmentQueue
	dataset Dataset
}

func (q blockQueue) OldestKeys(level uint32) iter.Seq2[Key, error] { return q.FullKeys(level, 1, 0) }

func (q blockQueue) FullKeys(level uint32, blocksMin int, from planner.Time) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		if level == 1 && q.segments >= blocksMin && from <= 1 {
			yield(Key{Tenant: "a", Level: 1, Oldest: 1, Blocks: q.segments}, nil)
		}
	}
}

func (q blockQueue) BlockDatasets(_ string, _ uint32, _ string, fn func(Dataset)) (uint64, error) {
	fn(q.dataset)
	return q.bytes, nil
}

// This tests the invariant large-jobs-are-light at level 1.
func TestBacklogOfBlocks(t *testing.T) {
	light := Dataset{ProfileBytes: 6000, SymbolBytes: 15_000}
	for name, test := range map[string]struct {
		queue blockQueue
		fixed bool
		want  string
	}{
		"no backlog":    {queue: blockQueue{segmentQueue{19, 1}, light}, want: "[10]"},
		"a backlog":     {queue: blockQueue{segmentQueue{76, 1}, light}, want: "[32 32 10]"},
		"a fixed size":  {queue: blockQueue{segmentQueue{30, 1}, light}, fixed: true, want: "[10 10 10]"},
		"large blocks":  {queue: blockQueue{segmentQueue{40, 2 << 20}, light}, want: "[15 15 10]"},
		"large symbols": {queue: blockQueue{segmentQueue{30, 1}, Dataset{SymbolBytes: 1 << 20}}, want: "[10 10 10]"},
		"many samples":  {queue: blockQueue{segmentQueue{40, 1}, Dataset{ProfileBytes: 180_000}}, want: "[15 15 10]"},
	} {
		config := Defaults()
		if !test.fixed {
			config.Awaited = func(uint32) int { return 0 }
		}
		plan, err := Make(test.queue, config, 0, 10)
		var sizes []int
		for _, job := range plan.Jobs {
			sizes = append(sizes, len(job.Sources))
		}
		if got := fmt.Sprint(sizes); got != test.want || err != nil {
			t.Errorf("%s: jobs of %s blocks, want %s: %v", name, got, test.want, err)
		}
	}
}
