package statemachine_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// receipt adds up what both keyspaces say about acme. It asks only one twin, because a restart changes the time.
func (r *replica) receipt(preview bool) *nodev1.ServiceDeletion {
	r.t.Helper()
	sum := &nodev1.ServiceDeletion{}
	for i := range wholeSpans() {
		q := statemachine.ServiceDeletions{Context: r.t.Context(), Ranges: wholeSpans()[i : i+1], Tenant: "acme", PreviewTenant: preview}
		response, err := r.machine.Machine.Lookup(q)
		if err != nil {
			r.t.Fatal(err)
		}
		d := response.(*nodev1.ListServiceDeletionsResponse).GetTenant()
		sum.Blocks, sum.Segments, sum.ServiceBytes = sum.Blocks+d.Blocks, sum.Segments+d.Segments, sum.ServiceBytes+d.ServiceBytes
		sum.Tombstoned, sum.Expired = sum.Tombstoned+d.Tombstoned, sum.Expired || d.Expired
	}
	return sum
}

func amounts(d *nodev1.ServiceDeletion) string {
	return fmt.Sprintf("%d blocks, %d segments, %d bytes, %d objects", d.Blocks, d.Segments, d.ServiceBytes, d.Tombstoned)
}

// advance sets the log time to some time after the cutoff, and returns it in Unix milliseconds.
func (r *replica) advance(after time.Duration) uint64 {
	now := time.UnixMilli(serviceCutoff).Add(after)
	r.applyEntry(&raftlogv1.Entry{ProposedAt: uint64(now.UnixNano()), Commands: []*raftlogv1.Command{addCommand(withServices(1, "clock", 3))}})
	return uint64(now.UnixMilli())
}

func (r *replica) confirmGone(t *raftlogv1.Tombstone) {
	confirm := &raftlogv1.ConfirmDeletions{Gone: []*raftlogv1.GoneObjects{{Tombstone: t.GetName(), Blocks: t.GetBlocks()}}}
	wantStatus(r.t, r.apply(command(raftlogv1.Kind_KIND_CONFIRM_DELETIONS, confirm)), raftlogv1.Result_STATUS_OK)
}

// This tests the invariant done-means-gone.
func TestReceiptFollowsEachObject(t *testing.T) {
	r := claimed(t).swept()
	segment := withServices(100, "", 0, "acme/cart", "acme/", "other/cart")
	for _, block := range []*metastorev1.BlockMeta{
		segment, withServices(101, "", 0, "acme/cart"), withServices(2, "", 0, "other/cart"),
		withServices(3, "acme", 3, "acme/cart"), withServices(102, "acme", 3, "acme/cart"), withServices(4, "other", 3, "other/cart"),
	} {
		wantStatus(t, r.apply(addCommand(block)), raftlogv1.Result_STATUS_OK)
	}
	want(t, amounts(r.receipt(true)), "4 blocks, 2 segments, 2030 bytes, 0 objects")
	want(t, amounts(r.receipt(false)), "0 blocks, 0 segments, 0 bytes, 0 objects")
	r.advance(0)
	r.deleteService("acme", "cart", serviceCutoff) // Tombstones now list their services.
	r.deleteTenant("acme", serviceCutoff)
	want(t, amounts(r.receipt(false)), "1 blocks, 1 segments, 20 bytes, 1 objects")

	// This worker reads the segment's own metadata, so it writes a block for the deleted tenant too.
	results := []*metastorev1.BlockMeta{withServices(100, "acme", 1, "acme/cart"), withServices(100, "other", 1, "other/cart")}
	r.completeJob(r.startJob([]*metastorev1.BlockMeta{segment}), results)
	for i, name := range r.heldNames() {
		r.advance(time.Duration(2*i+1) * time.Minute)
		reported := r.reportDone(name)
		want(t, amounts(r.receipt(false)), fmt.Sprintf("0 blocks, 0 segments, 0 bytes, %d objects", 3-i))
		r.advance(time.Duration(2*i+2) * time.Minute)
		r.confirmGone(reported)
	}
	done := r.receipt(false)
	want(t, done.Emptied(), true)

	r.advance(time.Hour)
	r.finishJob([]*metastorev1.BlockMeta{withServices(200, "acme", 1, "acme/cart")}, []*metastorev1.BlockMeta{withServices(201, "acme", 2, "acme/cart")})
	r.reportDone(r.heldNames()[0])
	want(t, r.receipt(false), done)
	want(t, r.machine.Sync(), nil)
	r.crash()
	want(t, r.receipt(false), done)
}

// A router may ask one group about each of its ranges, and adds up the responses.
func TestReceiptCountsOnlyTheAskedStreams(t *testing.T) {
	r, whole := filled(t, withServices(1, "", 0, "acme/cart")), wholeSpans()[1]
	r.deleteTenant("acme", serviceCutoff)
	point := pointRef("", 1).GetLo()
	for lo, segments := range map[uint64]int{point: 1, point + 1: 0} {
		ref := &clusterv1.RangeRef{Keyspace: whole.GetKeyspace(), Lo: lo, Hi: lo + 1, Epoch: whole.GetEpoch()}
		q := statemachine.ServiceDeletions{Context: t.Context(), Ranges: []*clusterv1.RangeRef{ref}, Tenant: "acme"}
		want(t, r.lookup(q).(*nodev1.ListServiceDeletionsResponse).GetTenant().GetSegments(), segments)
	}
}

func TestServiceWaitsOnlyForItsOwnObjects(t *testing.T) {
	source := withServices(1, "acme", 1, "acme/kept")
	r := claimed(t).swept()
	r.deleteService("acme", "gone", serviceCutoff)
	r.finishJob([]*metastorev1.BlockMeta{source}, []*metastorev1.BlockMeta{withServices(2, "acme", 2, "acme/kept")})
	q := statemachine.ServiceDeletions{Context: t.Context(), Ranges: wholeSpans()[:1], Tenant: "acme"}
	want(t, len(r.heldNames()), 1)
	want(t, r.lookup(q).(*nodev1.ListServiceDeletionsResponse).GetDeletions()[0].Emptied(), true)
}

func TestPreviewFindsATenantAnywhere(t *testing.T) {
	for place, put := range map[string]func(*replica){
		"transfer": func(r *replica) {
			r.finishJob([]*metastorev1.BlockMeta{withServices(1, "", 0, "acme/cart")}, []*metastorev1.BlockMeta{withServices(1, "acme", 1, "acme/cart")})
		},
		"head row": func(r *replica) {
			blocks := []*metastorev1.BlockMeta{withServices(1, "acme", 1, "acme/cart")}
			r.accept(&raftlogv1.OutgoingTransfer{Stream: 1, Incarnation: 1, Tenant: "acme", Number: 1, Blocks: blocks})
		},
	} {
		t.Run(place, func(t *testing.T) {
			eachWay(t, func(t *testing.T, formats []uint32) {
				r := claimed(t, formats...)
				put(r)
				want(t, r.receipt(true).Blocks, 1)
			})
		})
	}
}

// A sweep before the deletion has removed data, whereas later ones find only the emptied partitions.
func TestReceiptWaitsOnlyForEarlierSweeps(t *testing.T) {
	for _, sweptFirst := range []bool{true, false} {
		r := claimed(t).swept()
		r.apply(addCommand(inPartition(8, 1, "acme", 3)))
		sweep := func() {
			epoch, _ := r.leadership()
			want(t, r.retain(epoch, expired(listed(t, r)[0])).GetShards(), 1)
		}
		if r.advance(0); sweptFirst {
			sweep()
		}
		r.deleteService("acme", "cart", serviceCutoff) // The later sweep's tombstone then lists services.
		r.deleteTenant("acme", serviceCutoff)
		if !sweptFirst {
			r.confirmGone(r.reportDone(r.heldNames()[0]))
			r.advance(time.Hour)
			sweep()
		}
		want(t, strings.Contains(r.receipt(false).State(), "expired objects"), sweptFirst)
		r.advance(2 * statemachine.RetentionKept)
		reported := r.reportDone(r.heldNames()[0])
		want(t, r.receipt(false).Expired, true) // The bucket has not confirmed the worker's report.
		r.confirmGone(reported)
		want(t, r.receipt(false).Emptied(), true)
	}
}
