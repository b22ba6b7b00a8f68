package recorder

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/storage/objects"
)

// slowBucket keeps the records in memory, and counts the requests for them. Each request takes its latency.
type slowBucket struct {
	objects.Bucket
	latency           time.Duration
	pages, gets, puts atomic.Int64

	mu       sync.Mutex
	contents map[string][]byte
	// withheld has the errors of reads, by name.
	withheld map[string]error
}

// request sleeps for the latency. It uses no timer channel, because the race detector crashes if several goroutines of a
// synctest bubble fire such timers at once.
func (b *slowBucket) request(ctx context.Context, count *atomic.Int64) error {
	if ctx.Err() == nil {
		count.Add(1)
		time.Sleep(b.latency)
	}
	return ctx.Err()
}

func (b *slowBucket) locked(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
}

func (b *slowBucket) Get(ctx context.Context, name string, limit int64) (content []byte, err error) {
	if !strings.HasPrefix(name, records.Prefix) {
		time.Sleep(b.latency)
		return b.Bucket.Get(ctx, name, limit)
	}
	if err := b.request(ctx, &b.gets); err != nil {
		return nil, err
	}
	b.locked(func() { content, err = b.contents[name], b.withheld[name] })
	if content == nil {
		return nil, objects.ErrNotFound
	}
	return content, err
}

func (b *slowBucket) Put(ctx context.Context, name string, content []byte) error {
	if !strings.HasPrefix(name, records.Prefix) {
		return b.Bucket.Put(ctx, name, content)
	}
	b.locked(func() { b.contents[name] = content })
	return b.request(ctx, &b.puts)
}

func (b *slowBucket) PutIfAbsent(context.Context, string, []byte) error {
	return objects.ErrUnsupported
}

func (b *slowBucket) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	if options.Prefix != records.Prefix {
		return b.Bucket.List(ctx, options)
	}
	return func(yield func(objects.Entry, error) bool) {
		var contents map[string][]byte
		b.locked(func() { contents = maps.Clone(b.contents) })
		for page := range slices.Chunk(slices.Sorted(maps.Keys(contents)), 1000) {
			err := b.request(ctx, &b.pages)
			for _, name := range page {
				if !yield(objects.Entry{Name: name, Size: int64(len(contents[name]))}, err) {
					return
				}
			}
		}
	}
}

func oldDeletion(i int) records.Record {
	return records.Record{Cluster: ownID, Deletion: &records.Deletion{Tenant: fmt.Sprint("trial-", i), Until: 10}}
}

// withOldDeletions gives the fixture a slow bucket with records of deletions, and a group that lacks their cutoffs.
func (f *fixture) withOldDeletions(n int, latency time.Duration) *slowBucket {
	b := &slowBucket{Bucket: f.store.Bucket, latency: latency, contents: map[string][]byte{}, withheld: map[string]error{}}
	for i := range n {
		content, err := json.Marshal(oldDeletion(i))
		check(f.t, err)
		b.contents[records.Name(oldDeletion(i).ID())] = content
	}
	f.store.Bucket = b
	f.lead()
	return b
}

// runToRest runs the recorder until it has begun to rest.
func (f *fixture) runToRest() {
	f.run()
	pass(reviewInterval)
}

func (f *fixture) linearizableReads() (n float64) {
	registry := prometheus.NewRegistry()
	check(f.t, f.metrics.Register(registry))
	families, err := registry.Gather()
	check(f.t, err)
	for _, family := range families {
		if family.GetName() == "skerry_group_reads_total" {
			return family.GetMetric()[0].GetCounter().GetValue()
		}
	}
	f.t.Fatal("no metric counts the reads")
	return 0
}

// This tests the invariant finished-deletions-rest. Records are only compared with the groups after a listing, so the
// pages count that work too.
func TestIdleWorkDoesNotGrowWithDeletions(t *testing.T) {
	slowtest.Skip(t)
	sizes := []int{1000, 50_000}
	if testing.Short() { // The race detector takes minutes for the large case.
		sizes = []int{1000, 3000}
	}
	for _, n := range sizes {
		simulated(t, func(t *testing.T, f *fixture) {
			b := f.withOldDeletions(n, 30*time.Millisecond)
			f.delete(*oldDeletion(0).Deletion)
			reads := f.linearizableReads()
			f.run()
			began := time.Now()
			for !f.Complete(f.group.GroupID) && time.Since(began) < reviewInterval {
				pass(100 * time.Millisecond)
			}
			start := time.Since(began)
			if start > 30*time.Second || b.gets.Load() != int64(n) || b.puts.Load() != 0 || f.report().RecordsError != "" {
				t.Fatalf("%d records: the start took %s, %d reads and %d writes: %v", n, start, b.gets.Load(), b.puts.Load(), f.report())
			}
			pass(reviewInterval)
			b.pages.Store(0)
			b.gets.Store(0)
			const minutes = 50
			pass(minutes * time.Minute)
			pages, gets := b.pages.Load(), b.gets.Load()
			if reads = f.linearizableReads() - reads; pages == 0 || pages > minutes || gets > 4*minutes || reads > 0 {
				t.Errorf("%d records: too much idle work, or none; %v linearizable reads", n, reads)
			}
			began = time.Now()
			check(t, f.Deleted(t.Context(), *oldDeletion(n).Deletion, "an operator"))
			if time.Since(began) > 100*time.Millisecond {
				t.Errorf("%d records: a new one is slow", n)
			}
			t.Logf("%d records: start %s, new record %s; %d pages and %d reads in %d minutes",
				n, start, time.Since(began), pages, gets, minutes)
		})
	}
}

func TestRestEnds(t *testing.T) {
	const n, rest = 4000, 4 * time.Minute
	old := oldDeletion(0)
	for name, test := range map[string]struct {
		event  func(*fixture)
		within time.Duration
	}{
		"by itself":      {func(*fixture) {}, rest},
		"by an election": {func(f *fixture) { f.Lead(f.group) }, interval},
		"by a deletion":  {func(f *fixture) { f.delete(*oldDeletion(n).Deletion) }, 2 * interval},
		"by a decision":  {func(f *fixture) { check(f.t, f.LeaveOut(f.t.Context(), oldDeletion(1).ID(), "a mistake")) }, interval},
	} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T, f *fixture) {
				b := f.withOldDeletions(n, 0)
				f.delete(*old.Deletion)
				f.runToRest()
				b.locked(func() { delete(b.contents, records.Name(old.ID())) })
				test.event(f)
				pass(test.within)
				if _, err := records.Get(t.Context(), b, old.ID()); err != nil {
					t.Errorf("the lost record is not back: %v", err)
				}
			})
		})
	}
}

// Workers delete objects 15 minutes after a deletion. Until then, the loss of its record must be found within a minute.
func TestRestBeginsAfterTheObjectsAreDue(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		b := f.withOldDeletions(3000, 0)
		f.delete(*oldDeletion(3000).Deletion)
		f.run()
		pagesIn := func(d time.Duration) int64 {
			b.pages.Store(0)
			pass(d)
			return b.pages.Load()
		}
		eager := pagesIn(18 * time.Minute)
		pass(3 * time.Minute)
		if resting := pagesIn(18 * time.Minute); eager != 18*4 || resting > 6*4 {
			t.Errorf("in 18 minutes %d pages were listed after the deletion, and %d later", eager, resting)
		}
	})
}

// Data that arrives without its cutoff, as by a move, is reported. The report ends soon after another node's decision.
func TestServedDataEndsTheRest(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.withOldDeletions(4000, 0)
		f.runToRest()
		record := oldDeletion(0)
		reads := f.linearizableReads()
		f.add(blockOf(record.Deletion.Tenant, 3, 10))
		if pass(4 * time.Minute); f.report().UnappliedDeletions[record.ID()] == nil || f.linearizableReads() == reads {
			t.Fatalf("the report is %v, or no linearizable read has confirmed it", f.report())
		}
		record.LeftOut = "a mistake"
		f.write(record)
		if pass(reviewInterval); len(f.report().UnappliedDeletions) > 0 {
			t.Errorf("after the decision the report is %v", f.report())
		}
	})
}

func TestFailedListingKeepsWhatItHasRead(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		b := f.withOldDeletions(3000, time.Second/2)
		last := slices.Max(slices.Collect(maps.Keys(b.contents)))
		b.withheld[last] = errDown
		check(t, f.Deleted(t.Context(), *oldDeletion(3000).Deletion, "an operator"))
		if err := f.list(t.Context()); err == nil {
			t.Fatal("the listing has not failed")
		}
		if _, found := f.lookUp(oldDeletion(3000).ID()); !found {
			t.Error("a failed listing has dropped a record")
		}
		f.run()
		pass(relistPause)
		b.locked(func() { clear(b.withheld) })
		if pass(2 * relistPause); f.report().RecordsError != "" || b.gets.Load() > 3200 || len(f.snapshot()) != 3001 {
			t.Errorf("%d reads gave %d records, and the report %v", b.gets.Load(), len(f.snapshot()), f.report())
		}
	})
}

// An archived record is listed as before.
func TestArchivedRecordIsFound(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		b := f.withOldDeletions(3, 0)
		check(t, f.list(t.Context()))
		b.withheld[records.Name(oldDeletion(0).ID())] = objects.ErrUnreadable
		for range rereadTurns {
			check(t, f.list(t.Context()))
		}
		archived := f.report().RecordsError
		clear(b.withheld)
		if check(t, f.list(t.Context())); archived == "" || f.report().RecordsError != "" {
			t.Errorf("the report said %q, and says %q once the record is back", archived, f.report().RecordsError)
		}
	})
}

func TestManyMissingRecordsAreWrittenInTurns(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		b := f.withOldDeletions(0, 900*time.Millisecond)
		for i := range 4 {
			f.delete(*oldDeletion(i).Deletion)
		}
		for _, complete := range []bool{false, true} {
			check(t, f.writeMissing(t.Context(), f.group))
			if f.Complete(f.group.GroupID) != complete || (b.puts.Load() == 4) != complete {
				t.Errorf("%d writes, want complete: %t", b.puts.Load(), complete)
			}
		}
	})
}

func TestWhichRangesMayHoldATenant(t *testing.T) {
	lo, hi := clusterv1.TenantSpan("acme")
	const tenants, streams = clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM
	for ref, want := range map[*clusterv1.RangeRef]bool{
		{Keyspace: tenants, Hi: lo}:                 false,
		{Keyspace: tenants, Hi: lo + 1}:             true,
		{Keyspace: tenants, Lo: lo + 5, Hi: lo + 9}: true,
		{Keyspace: tenants, Lo: hi - 1}:             true,
		{Keyspace: tenants, Lo: hi}:                 false,
		{Keyspace: streams, Lo: hi}:                 true,
	} {
		if mayHold([]*clusterv1.RangeRef{ref}, "acme") != want {
			t.Errorf("%v: want %t", ref, want)
		}
	}
}
