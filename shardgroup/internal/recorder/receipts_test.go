package recorder

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/storage/objects"
)

// searching runs CheckBucket with a search that finds whatever the returned pointer holds. Nil means that workers are not done.
func (f *fixture) searching() (remains *atomic.Pointer[[]string], searches *atomic.Int64) {
	remains, searches = new(atomic.Pointer[[]string]), new(atomic.Int64)
	f.SetCheck(func(_ context.Context, _ objects.Bucket, due []records.Deletion) (map[records.Deletion][]string, error) {
		searches.Add(1)
		if found := remains.Load(); found != nil {
			return map[records.Deletion][]string{due[0]: *found}, nil
		}
		return nil, nil
	})
	go f.CheckBucket(f.t.Context())
	return remains, searches
}

func (f *fixture) receiptAfter(wait time.Duration, d records.Deletion) *nodev1.ServiceDeletion {
	time.Sleep(wait)
	synctest.Wait()
	progress := &nodev1.ServiceDeletion{Service: d.Service, Until: d.Until}
	f.AddReceipts(f.t.Context(), d.Tenant, []*nodev1.ServiceDeletion{progress})
	return progress
}

// This tests the invariant done-means-gone.
func TestReceiptIsDoneOnlyAfterACleanSearch(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		ordered := time.Now()
		d := records.Deletion{Tenant: "acme", Until: uint64(ordered.UnixMilli())}
		if got := f.receiptAfter(0, d).State(); got != "removed, bucket not checked" {
			t.Errorf("without a check the state is %q", got)
		}
		check(t, f.ensure(t.Context(), d)) // A leader has been quicker than the operator's call.
		check(t, f.Deleted(t.Context(), d, "the operator"))
		remains, searches := f.searching()
		want := func(wait time.Duration, state string) *nodev1.Receipt {
			t.Helper()
			for ; wait > 0; wait -= interval {
				f.guard.Check(t.Context())
				time.Sleep(interval)
			}
			got := f.receiptAfter(0, d)
			if got.State() != state {
				t.Fatalf("the state is %q, want %q: %v", got.State(), state, got)
			}
			return got.Receipt
		}
		if want(uploadsEnd, "removed, checking the bucket"); searches.Load() > 0 {
			t.Error("the search has not waited for the uploads")
		}
		want(time.Minute, "removed, checking the bucket")
		remains.Store(&[]string{"an orphan"})
		if got := want(time.Minute, "removed, but objects remain").Remains; !slices.Equal(got, []string{"an orphan"}) {
			t.Errorf("the receipt names %q", got)
		}
		const block = "acme/phlaredb/01MB5H06YDF5DB258258680907/meta.json"
		check(t, f.store.Put(t.Context(), block, nil))
		check(t, f.store.Put(t.Context(), "acme/phlaredb/bucket-index.json.gz", nil))
		remains.Store(&[]string{})
		if got := want(time.Minute, "removed, but objects remain").Remains; len(got) != 1 || !strings.Contains(got[0], "v1") {
			t.Errorf("the receipt names %q", got)
		}
		check(t, f.store.Delete(t.Context(), block))
		done := want(time.Minute, "done")
		if done.By != "the operator" || done.ClusterId != ownID || done.Ordered != d.Until {
			t.Errorf("the receipt is %v", done)
		}

		// Neither a new leader, who knows nothing, nor a repeated order changes the receipt.
		before := searches.Load()
		f.mu.Lock()
		clear(f.known)
		f.mu.Unlock()
		check(t, f.ensure(t.Context(), d))
		check(t, f.Deleted(t.Context(), d, "another operator"))
		if got := want(time.Hour, "done"); got.String() != done.String() || searches.Load() != before {
			t.Errorf("the receipt has become %v after %d more searches", got, searches.Load()-before)
		}
	})
}

func TestSearchesAreBounded(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		now := time.Now()
		f.mu.Lock()
		for until := range uint64(checksMax + 1) {
			f.known[fmt.Sprint(until)] = records.Record{Deletion: &records.Deletion{Until: until}, Written: now.Add(-time.Hour)}
		}
		f.known["old"] = records.Record{Deletion: &records.Deletion{Tenant: "old"}, Written: now.AddDate(-1, 0, 0)}
		f.known["left out"] = records.Record{Deletion: &records.Deletion{Tenant: "kept"}, LeftOut: "by an operator"}
		f.known["no deletion"] = records.Record{}
		f.mu.Unlock()
		next := map[string]time.Time{}
		for _, want := range []int{checksMax, 2, 0} {
			if due := f.due(next); len(due) != want {
				t.Errorf("%d deletions are due, want %d", len(due), want)
			}
		}
		if recent, old := next["0"].Sub(now), next["old"].Sub(now); recent != 3*time.Minute || old != recheckMax {
			t.Errorf("the next searches are in %v and %v", recent, old)
		}
	})
}

// A record may vanish during a search, and v1 blocks may appear after it.
func TestReceiptSurvivesChangesOfTheBucket(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		d := records.Deletion{Tenant: "acme", Until: 1}
		name := records.Name(records.Record{Deletion: &d}.ID())
		check(t, f.Deleted(t.Context(), d, "the operator"))
		f.SetCheck(nil)
		check(t, f.store.Put(t.Context(), name, []byte("{")))
		check(t, f.enter(t.Context(), d, nil))
		if got := f.receiptAfter(0, d); got.State() == "done" || got.Receipt.By != "the operator" {
			t.Errorf("with a damaged record the receipt is %v", got)
		}
		check(t, f.Deleted(t.Context(), d, "the operator"))
		check(t, f.enter(t.Context(), d, nil))
		check(t, f.store.Put(t.Context(), "acme/phlaredb/01MB5H06YDF5DB258258680907/meta.json", nil))
		if got := f.receiptAfter(0, d); got.State() != "done" {
			t.Errorf("later v1 blocks have made the receipt %v", got)
		}
	})
}

// In a trial, the objects that the index lacks are those of the metastore in production.
func TestNoSearchInTheBucketOfAnotherIndex(t *testing.T) {
	for name, owner := range map[string]map[string]any{
		"another owner":   {"cluster_id": otherID},
		"unchecked":       {"cluster_id": ownID, "check_before": "1999-01-01T00:00:00Z"},
		"a mirror's turn": {"cluster_id": otherID, "mirror": true},
	} {
		simulated(t, func(t *testing.T, f *fixture) {
			d := records.Deletion{Tenant: "acme", Until: 1}
			check(t, f.Deleted(t.Context(), d, "the operator"))
			f.setOwner(owner)
			remains, searches := f.searching()
			remains.Store(&[]string{})
			got := f.receiptAfter(3*interval, d)
			// In a trial, a takeover would take production's dead letters.
			advice := strings.Join(got.Receipt.Remains, "")
			if searches.Load() > 0 || got.State() != "removed, bucket not checked" || !strings.HasSuffix(advice, "skerry doctor") {
				t.Errorf("%s: after %d searches the receipt is %v", name, searches.Load(), got)
			}
		})
	}
}
