package recorder

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
)

const givenUp = nodev1.RemovalCause_REMOVAL_CAUSE_GIVEN_UP

func TestRemovalIsRecordedWithItsObject(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		for i, test := range []struct {
			cause         nodev1.RemovalCause
			exists, keeps bool
			want          records.Removal
		}{
			{cause: givenUp},
			{cause: givenUp, keeps: true},
			{cause: givenUp, exists: true, want: records.Removal{ObjectBytes: 8}},
			{cause: givenUp, exists: true, keeps: true, want: records.Removal{ObjectBytes: 8, ObjectKept: true}},
			{cause: nodev1.RemovalCause_REMOVAL_CAUSE_DUPLICATE, want: records.Removal{Duplicate: true}},
			{cause: nodev1.RemovalCause_REMOVAL_CAUSE_OVERLAPPING, want: records.Removal{Overlapping: true}},
		} {
			block := blockOf("acme", 3, uint64(1+i))
			want := test.want
			want.Tenant = "acme"
			want.Shard = 7
			want.Block = block.Id
			want.Object = "blocks/7/acme/" + block.Id + "/block.bin"
			if test.exists {
				check(t, f.store.Put(t.Context(), want.Object, []byte("profiles")))
			}
			check(t, f.Removing(t.Context(), block, test.cause, test.keeps))
			got := f.stored()[removalOf(block).ID()]
			if got.Removal == nil || *got.Removal != want || got.Cluster != ownID || !got.Written.Equal(time.Now()) {
				t.Errorf("the record is %+v with %+v, want %+v", got, got.Removal, want)
			}
		}
	})
}

func TestFailuresOfTheBucketAreReturned(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		f.store.down.Store(true)
		if err := f.Removing(t.Context(), blockOf("acme", 3, 1), givenUp, true); !errors.Is(err, errDown) {
			t.Errorf("a removal: %v", err)
		}
		if err := f.Deleted(t.Context(), records.Deletion{Tenant: "acme", Until: 1}, "an operator"); !errors.Is(err, errDown) {
			t.Errorf("a deletion: %v", err)
		}
	})
}

func TestListedBlockEndsOnlyItsOwnRecord(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		listed, leftOut := blockOf("acme", 3, 1), blockOf("acme", 3, 2)
		otherShard := blockOf("acme", 3, 1)
		otherShard.Shard = 0
		others := []*metastorev1.BlockMeta{leftOut, otherShard, blockOf("acme", 0, 1), blockOf("bolt", 3, 1)}
		for _, block := range append(others, listed) {
			check(t, f.Removing(t.Context(), block, givenUp, false))
		}
		check(t, f.LeaveOut(t.Context(), removalOf(leftOut).ID(), "a mistake"))
		f.Listed(t.Context(), "acme", 7, listed.Id)
		f.Listed(t.Context(), "acme", 7, leftOut.Id)
		if stored := f.stored(); len(stored) != len(others) || f.applies(removalOf(listed)) {
			t.Errorf("the records are %v, want all but that of the listed block", stored)
		}
	})
}

// This tests the invariant only-the-owner-records.
func TestOnlyTheOwnerChangesRecords(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		removed := blockOf("acme", 3, 1)
		check(t, f.Removing(t.Context(), removed, givenUp, false))
		// The node has not read the new owner record yet.
		check(t, f.store.Put(t.Context(), owner.RecordName, []byte(`{"cluster_id": "`+otherID+`"}`)))
		for _, err := range []error{
			f.Deleted(t.Context(), records.Deletion{Tenant: "acme", Until: 1}, "an operator"),
			f.Removing(t.Context(), blockOf("acme", 3, 2), givenUp, false),
		} {
			if err != owner.NotOwned("cluster "+otherID+" owns the bucket") {
				t.Errorf("a write returns %v", err)
			}
		}
		f.Listed(t.Context(), "acme", 7, removed.Id)
		f.restoredFrom(otherID, clusterv1.Restoration_STATE_DONE)
		f.Origin(t.Context())
		if err := f.LeaveOut(t.Context(), removalOf(removed).ID(), "a mistake"); !errors.Is(err, fault.ErrUnwise) {
			t.Errorf("leaving a record out: %v", err)
		}
		if stored := f.stored(); len(stored) != 1 || !f.applies(removalOf(removed)) {
			t.Errorf("the records have changed: %v", stored)
		}
	})
}

func TestOnlyValidDeletionsCanBeRepeated(t *testing.T) {
	simulated(t, func(t *testing.T, f *fixture) {
		deletion := records.Record{Deletion: &records.Deletion{Tenant: "acme", Service: "cart", Until: 10}}
		removal := removalOf(blockOf("acme", 3, 1))
		f.write(deletion)
		f.write(removal)
		got, err := f.Deletion(t.Context(), deletion.ID())
		if err != nil || !proto.Equal(got, &raftlogv1.DeletedService{Tenant: "acme", Service: "cart", Until: 10}) {
			t.Errorf("the deletion is %v, %v", got, err)
		}
		check(t, f.LeaveOut(t.Context(), deletion.ID(), "a mistake"))
		check(t, f.store.Put(t.Context(), records.Name("damaged"), []byte("{")))
		for id, want := range map[string]error{
			deletion.ID(): fault.ErrBadRequest, removal.ID(): fault.ErrBadRequest, "damaged": fault.ErrBadRequest, "absent": fault.ErrUnwise,
		} {
			if got, err := f.Deletion(t.Context(), id); !errors.Is(err, want) {
				t.Errorf("%s: %v, %v", id, got, err)
			}
		}
		check(t, f.LeaveOut(t.Context(), "damaged", "it is lost"))
		if got := f.stored()["damaged"]; got.Damage != nil || got.LeftOut != "it is lost" {
			t.Errorf("the damaged record has become %+v", got)
		}
	})
}

func TestOriginIsRecordedOnce(t *testing.T) {
	const done = clusterv1.Restoration_STATE_DONE
	for name, test := range map[string]struct {
		fill func(*fixture)
		want *records.Restore
	}{
		"new":             {func(*fixture) {}, nil},
		"recovered group": {func(f *fixture) { f.restoredFrom(ownID, done) }, nil},
		"restored":        {func(f *fixture) { f.restoredFrom(otherID, done) }, &records.Restore{Backup: "backup", Place: "place"}},
		"rebuilt":         {func(f *fixture) { f.options.Bucket.MarkRebuilt(time.Now()) }, &records.Restore{}},
	} {
		simulated(t, func(t *testing.T, f *fixture) {
			test.fill(f)
			f.Origin(t.Context())
			written := time.Now()
			pass(time.Second)
			f.Origin(t.Context())
			stored := f.stored()
			if test.want == nil {
				if len(stored) > 0 {
					t.Errorf("%s: the records are %v, want none", name, stored)
				}
				return
			}
			got := stored[records.Record{Cluster: ownID, Restore: test.want}.ID()]
			if got.Restore == nil || *got.Restore != *test.want || !got.Written.Equal(written) {
				t.Errorf("%s: the record is %+v with %+v", name, got, got.Restore)
			}
		})
	}
}
