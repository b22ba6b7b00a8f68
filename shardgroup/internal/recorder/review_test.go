package recorder

import (
	"strings"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/records"
)

// This tests the invariant recorded-before-deleted.
func TestGroupIsCompleteOnlyWithAllRecords(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.lead()
		tenant := records.Record{Deletion: &records.Deletion{Tenant: "acme", Until: 10}}
		service := records.Record{Deletion: &records.Deletion{Tenant: "bolt", Service: "cart", Until: 20}}
		want := func(when string, complete bool) {
			t.Helper()
			recorded := f.applies(tenant) && f.applies(service)
			if f.Complete(f.group.GroupID) != complete || recorded != complete {
				t.Fatalf("%s: complete: %v, the records are %v", when, f.Complete(f.group.GroupID), f.stored())
			}
		}
		f.delete(*tenant.Deletion)
		want("before the first search", false)
		f.run()

		f.store.down.Store(true)
		f.delete(*service.Deletion)
		pass(2 * interval)
		want("while writes fail", false)
		if !strings.Contains(f.Failure(), errDown.Error()) {
			t.Errorf("the failure is %q", f.Failure())
		}
		f.store.down.Store(false)
		pass(interval)
		want("once writes succeed", true)
		if f.Failure() != "" {
			t.Errorf("the failure stays: %s", f.Failure())
		}

		check(t, f.store.Delete(t.Context(), records.Name(tenant.ID())))
		check(t, f.store.Put(t.Context(), records.Name(service.ID()), []byte("{")))
		pass(reviewInterval)
		want("after a loss and a damage", true)

		check(t, f.LeaveOut(t.Context(), service.ID(), "a mistake"))
		pass(reviewInterval)
		want("after a record was left out", true)

		check(t, f.store.Delete(t.Context(), records.Name(tenant.ID())))
		f.setOwner(map[string]any{"cluster_id": otherID})
		f.delete(records.Deletion{Tenant: "core", Until: 30})
		pass(interval)
		want("in another cluster's bucket", false)
	})
}

func TestNewLeaderIsIncompleteUntilItHasSearched(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.lead()
		check(t, f.writeMissing(t.Context(), f.group))
		before := f.Complete(f.group.GroupID)
		f.Lead(f.group)
		elected := f.Complete(f.group.GroupID)
		check(t, f.writeMissing(t.Context(), f.group))
		if after := f.Complete(f.group.GroupID); !before || elected || !after {
			t.Errorf("complete before the election: %v, after it: %v, after the search: %v", before, elected, after)
		}
	})
}

// This tests the invariant served-data-ends-its-record for removals.
func TestWhichRemovalsEnd(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.lead()
		const month = removalKept + time.Second
		tests := []struct {
			name                  string
			age                   time.Duration
			segment               bool
			listed, kept, leftOut bool
			ends                  bool
		}{
			{name: "a removed block", age: removalKept - time.Hour},
			{name: "a block that was added again", age: time.Hour, listed: true, ends: true},
			{name: "a segment that was added again", age: time.Hour, segment: true, listed: true, ends: true},
			{name: "a block whose removal is in progress", age: time.Second, listed: true},
			{name: "an old removal without an object", age: month, ends: true},
			// Without this record, a rebuild would bring the block back.
			{name: "an old removal whose object was kept", age: month, kept: true},
			{name: "a kept object that was added again", age: month, kept: true, listed: true, ends: true},
			{name: "a record that was left out", age: month, listed: true, leftOut: true},
		}
		var ids []string
		for i, test := range tests {
			block := blockOf(test.name, 3, uint64(1+i))
			if test.segment {
				block = blockOf(test.name, 0, uint64(1+i))
			}
			if test.listed {
				f.add(block)
			}
			record := removalOf(block)
			record.Written = time.Now().Add(-test.age)
			record.Removal.ObjectKept = test.kept
			if test.leftOut {
				record.LeftOut = "a mistake"
			}
			f.write(record)
			ids = append(ids, record.ID())
		}
		f.run()
		stored := f.stored()
		for i, test := range tests {
			if _, stays := stored[ids[i]]; stays == test.ends {
				t.Errorf("%s: the record stays: %v", test.name, stays)
			}
		}
	})
}

// This tests the invariant served-data-ends-its-record for deletions.
func TestWhichDeletionsAreLeftOut(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.lead()
		const sourceID = "44444444-4444-4444-8444-444444444444"
		f.restoredFrom(sourceID, clusterv1.Restoration_STATE_DONE)
		tests := []struct {
			name, cluster, service string
			until                  uint64
			fresh, leftOut         bool
		}{
			{name: "served tenant", cluster: otherID, until: 10, leftOut: true},
			{name: "served service", cluster: otherID, service: "cart", until: 10, leftOut: true},
			{name: "other service", cluster: otherID, service: "shop", until: 10},
			{name: "only newer data", cluster: otherID, until: 9},
			{name: "just written", cluster: otherID, until: 10, fresh: true},
			{name: "own", cluster: ownID, until: 10},
			{name: "of the backup's cluster", cluster: sourceID, until: 10},
		}
		var all []records.Record
		for _, test := range tests {
			f.add(blockOf(test.name, 3, 10))
			record := records.Record{Cluster: test.cluster, Deletion: &records.Deletion{Tenant: test.name, Service: test.service, Until: test.until}}
			if test.fresh {
				record.Written = time.Now()
			}
			f.write(record)
			all = append(all, record)
		}
		f.run()
		stored := f.stored()
		for i, test := range tests {
			if got := stored[all[i].ID()]; got.Deletion == nil || (got.LeftOut != "") != test.leftOut {
				t.Errorf("%s: the record is %+v", test.name, got)
			}
		}
	})
}

// An index that may still get blocks from the bucket proves nothing about another cluster's deletion.
func TestDeletionsApplyWhileTheIndexIsIncomplete(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.lead()
		f.add(blockOf("acme", 3, 10))
		record := records.Record{Cluster: otherID, Deletion: &records.Deletion{Tenant: "acme", Until: 10}}
		f.write(record)
		check(t, f.list(t.Context()))
		want := func(when string, applies bool) {
			t.Helper()
			check(t, f.review(t.Context(), f.group))
			if f.applies(record) != applies {
				t.Fatalf("%s: the record applies: %v", when, !applies)
			}
		}
		f.change(func(c *clusterv1.Cluster) { c.TakenOverAt = 0 })
		want("before the takeover", true)

		f.change(func(c *clusterv1.Cluster) { c.TakenOverAt = 1 })
		f.setOwner(map[string]any{"cluster_id": ownID, "check_before": time.Now()})
		want("before the comparison with the bucket", true)

		f.options.Bucket.MarkCompared(f.options.Bucket.Unchecked())
		f.restoredFrom(ownID, clusterv1.Restoration_STATE_LOADED)
		want("during a recovery", true)

		f.restoredFrom(ownID, clusterv1.Restoration_STATE_DONE)
		want("afterwards", false)
	})
}

// A restored index lists the blocks that were removed after its backup, until it has caught up with the bucket.
func TestRestoreKeepsRemovalsAndIsRecordedAtItsEnd(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.lead()
		block := blockOf("acme", 3, 1)
		f.add(block)
		removal := removalOf(block)
		removal.Written = time.Now().Add(-time.Hour)
		f.write(removal)
		origin := records.Record{Cluster: ownID, Restore: &records.Restore{Backup: "backup"}}
		f.restoredFrom(otherID, clusterv1.Restoration_STATE_LOADED)
		f.run()
		check(t, f.review(t.Context(), f.group)) // A review may have started before the restore.
		if !f.applies(removal) || f.applies(origin) {
			t.Errorf("during the restore the records are %v, want only the removal", f.stored())
		}
		f.restoredFrom(otherID, clusterv1.Restoration_STATE_DONE)
		pass(reviewInterval)
		if f.applies(removal) || !f.applies(origin) {
			t.Errorf("after the restore the records are %v, want only the restore", f.stored())
		}
	})
}
