package statemachine_test

import (
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// A rebuild adds a shared segment without an expired tenant, but workers of Pyroscope 2.5 read the object's own metadata.
// This tests the invariant removed-stays-removed.
func TestExpiredDatasetsOfASegmentDoNotReturn(t *testing.T) {
	r := claimed(t)
	r.advance(7 * 24 * time.Hour)
	segments := []*metastorev1.BlockMeta{withServices(100, "", 0, "kept/cart"), withServices(101, "", 0, "other/cart")}
	expired := withServices(102, "expired", 1, "expired/cart")
	r.finishJob(segments, []*metastorev1.BlockMeta{
		withServices(103, "kept", 1, "kept/cart"), expired, withServices(104, "other", 1, "other/cart"),
	})
	want(t, found(t, r, "expired"), []string(nil))
	want(t, len(found(t, r, "kept"))+len(found(t, r, "other")), 2)
	ids, _ := toDelete(t, r)
	want(t, ids, []string{segments[0].Id, segments[1].Id, expired.Id})
}

func TestUndoWithdrawsImportedTombstonesOfRetention(t *testing.T) {
	for wait, left := range map[time.Duration]int{statemachine.RetentionKept - time.Minute: 1, statemachine.RetentionKept + time.Minute: 2} {
		r := claimed(t)
		r.advance(0)
		importedYielding(t, r, &raftlogv1.Tombstone{Name: "a leftover", Tenant: "acme", Shard: 1, Blocks: []string{inPartition(9, 1, "", 0).Id}})
		expired := importCommand(&raftlogv1.Tombstone{Name: "an expired block", Tenant: "acme", Shard: 1, Blocks: []string{inPartition(9, 2, "", 0).Id}})
		expired.Kind = raftlogv1.Kind_KIND_IMPORT_EXPIRED_TOMBSTONES
		wantStatus(t, r.apply(expired), raftlogv1.Result_STATUS_OK)
		r.advance(wait)
		wantStatus(t, r.apply(command(raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{})), raftlogv1.Result_STATUS_OK)
		want(t, len(r.heldNames()), left)
	}
}
