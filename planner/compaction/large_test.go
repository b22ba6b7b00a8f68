package compaction

import (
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

func (q segmentQueue) SegmentBytes(uint32, string) (uint64, error) { return q.bytes, nil }
func (segmentQueue) Returned(uint32) iter.Seq2[Batch, error]       { return func(func(Batch, error) bool) {} }
func (segmentQueue) Tombstones() iter.Seq2[Tombstone, error] {
	return func(func(Tombstone, error) bool) {}
}
func (segmentQueue) OutboxFull(uint32) (bool, error) { return false, nil }

func TestLargeJobs(t *testing.T) {
	const overdue = planner.Time(time.Minute)
	for name, test := range map[string]struct {
		queue    segmentQueue
		shared   bool
		now      planner.Time
		jobBytes uint64
		want     string
	}{
		"few services":     {queue: segmentQueue{70, 1}, want: "[20 20 20]"},
		"a shard waits":    {queue: segmentQueue{119, 1}, shared: true, want: "[]"},
		"many services":    {queue: segmentQueue{150, 1}, shared: true, want: "[120]"},
		"a quiet shard":    {queue: segmentQueue{25, 1}, shared: true, now: overdue, want: "[25]"},
		"a backlog":        {queue: segmentQueue{250, 1}, now: overdue, want: "[120 120 10]"},
		"large segments":   {queue: segmentQueue{70, 4 << 20}, now: overdue, want: "[32 32 6]"},
		"huge segments":    {queue: segmentQueue{45, 1 << 63}, now: overdue, want: "[20 20 5]"},
		"a lower limit":    {queue: segmentQueue{25, 1 << 20}, now: overdue, jobBytes: 10 << 20, want: "[10 10 5]"},
		"a tiny limit":     {queue: segmentQueue{2, 2 << 20}, now: overdue, jobBytes: 1 << 20, want: "[1 1]"},
		"a generous limit": {queue: segmentQueue{40, 4 << 20}, now: overdue, jobBytes: 1 << 30, want: "[32 8]"},
	} {
		config := Defaults()
		config.Shared = func(uint32) bool { return test.shared }
		config.SegmentBytesMax = test.jobBytes
		plan, err := Make(test.queue, config, test.now, 10)
		var sizes []int
		for _, job := range plan.Jobs {
			sizes = append(sizes, len(job.Sources))
		}
		if err != nil || fmt.Sprint(sizes) != test.want {
			t.Errorf("%s: jobs of %v segments, want %s: %v", name, sizes, test.want, err)
		}
		due, _ := CountDue(test.queue, config, test.now, 0, 10)
		why := WhyKey(Key{Oldest: 1, Blocks: test.queue.segments}, config, test.now, false)
		if waits := len(sizes) == 0; waits != (due.Jobs == 0) || waits != (why.Want == 120) {
			t.Errorf("%s: %d jobs count as due, and the queue's reason is %v", name, due.Jobs, why)
		}
	}
}
