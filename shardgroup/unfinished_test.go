package shardgroup_test

import (
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
)

// unfinished makes the call with which a leader checks or completes a deletion.
func (s *single) unfinished(keyspace clusterv1.Keyspace, d records.Deletion, dryRun bool) *nodev1.DeletionRest {
	s.t.Helper()
	call := s.Service().FinishDeletion
	if dryRun {
		call = s.Service().InspectDeletion
	}
	response, err := call(s.t.Context(), &nodev1.BegunDeletion{
		GroupId: dataGroup, Range: s.whole(keyspace)[0],
		Deletion: &raftlogv1.DeletedService{Tenant: d.Tenant, Service: d.Service, Until: d.Until},
	})
	s.check(err)
	return response
}

// This tests the invariant begun-deletions-finish. Each case has a tenant of its own, and a deletion that has reached
// only one keyspace.
func TestBegunDeletionsFinishOrAreReported(t *testing.T) {
	const tenants, streams = clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM
	const later = time.Minute + time.Millisecond
	// The times of a block's id and of its data count from the cutoff.
	type block struct {
		level, shard uint32
		service      string
		id, data     time.Duration
	}
	old, oldSegment := block{3, 1, "cart", 0, 0}, block{0, 1, "cart", 0, 0}
	refused, spanned := &nodev1.UnappliedState{Begun: true}, &nodev1.UnappliedState{Begun: true, Spanned: true}
	tests := map[string]struct {
		service string
		knownIn clusterv1.Keyspace
		age     time.Duration
		blocks  []block
		// reported is nil if the nodes complete the deletion.
		reported *nodev1.UnappliedState
	}{
		"service":                {"cart", streams, 0, []block{old, oldSegment}, nil},
		"service, streams left":  {"cart", tenants, 0, []block{old, oldSegment}, nil},
		"within the margin":      {"cart", streams, 0, []block{old, {3, 1, "cart", time.Second, time.Minute}}, nil},
		"later on another shard": {"cart", streams, 0, []block{old, {3, 2, "cart", later, later}}, nil},
		"later of another":       {"cart", streams, 0, []block{old, {3, 1, "shop", later, later}}, nil},
		"later on the shard":     {"cart", streams, 0, []block{old, {3, 1, "cart", later, later}}, refused},
		"a later partition":      {"cart", streams, 7 * time.Hour, []block{old, {3, 1, "cart", 7 * time.Hour, 7 * time.Hour}}, refused},
		"spanned":                {"cart", streams, 0, []block{{3, 1, "cart", 0, later}}, spanned},
		"later segment":          {"cart", tenants, 0, []block{{0, 1, "cart", 0, later}}, refused},
		"service, a day ago":     {"cart", streams, 25 * time.Hour, []block{old}, refused},
		"tenant":                 {"", streams, 0, []block{old, oldSegment}, nil},
		"tenant, later":          {"", streams, 0, []block{old, {3, 1, "shop", later, later}}, refused},
		"tenant, spanned":        {"", streams, 0, []block{{3, 1, "cart", 0, later}}, spanned},
		"tenant, later segment":  {"", tenants, 0, []block{{0, 1, "cart", later, later}}, refused},
	}
	onSingle(t, func(t *testing.T, s *single) {
		deletions := map[string]records.Deletion{}
		serial := byte(0)
		for name, test := range tests {
			cutoff := time.Now().Add(-test.age - 2*later)
			for _, b := range test.blocks {
				id, owner := ulid.MustNew(ulid.Timestamp(cutoff.Add(b.id)), nil), name
				serial++
				id[15] = serial
				if b.level == 0 {
					owner = ""
				}
				s.add(makeBlock(id, owner, b.shard, b.level, []part{{name, b.service, id.String(), cutoff.Add(b.data).UnixMilli()}}))
			}
			deletions[name] = records.Deletion{Tenant: name, Service: test.service, Until: ulid.Timestamp(cutoff)}
			s.check(s.deleteIn(test.knownIn, deletions[name], false))
		}
		check := func(name string) {
			d, want := deletions[name], tests[name].reported
			complete := s.unfinished(streams, d, true).GetKnown() && s.unfinished(tenants, d, true).GetKnown()
			got := s.Report().GetUnappliedStates()[records.Record{Deletion: &d}.ID()]
			if complete != (want == nil) || !proto.Equal(got, want) {
				t.Errorf("%s: complete: %t; the report has %v, want %v", name, complete, got, want)
			}
		}
		s.passes(2)
		for range 3 { // A report stays while the leader waits for its next attempt.
			s.passes(1)
			for name, test := range tests {
				if test.age < 24*time.Hour {
					check(name)
				}
			}
		}
		if s.finds("service") || s.finds("tenant") || !s.finds("later on another shard") || !s.finds("later of another") {
			t.Error("queries find deleted data, or miss later data")
		}
		time.Sleep(3 * time.Minute) // Only the review of the bucket's records finds an old deletion.
		check("service, a day ago")
	})
}

// A leader's checks start no deletion, and its repetition of one leaves the group as it is.
func TestChecksOfDeletionsChangeNothing(t *testing.T) {
	const tenants = clusterv1.Keyspace_KEYSPACE_TENANT
	onSingle(t, func(t *testing.T, s *single) {
		s.add(servicesBlock("anna", blockTime, "cart"))
		until := ulid.Timestamp(time.Now())
		s.unfinished(tenants, records.Deletion{Tenant: "anna", Service: "cart", Until: until}, true)
		s.unfinished(tenants, records.Deletion{Tenant: "anna", Until: until}, true)
		request := &nodev1.DeleteTenantRequest{GroupId: dataGroup, Ranges: s.whole(tenants), Tenant: "anna", Until: until, DryRun: true}
		if _, err := s.Service().DeleteTenant(s.t.Context(), request); err == nil {
			t.Error("the dry run of an outdated release is not refused")
		}
		s.deleteService("anna", "shop", time.UnixMilli(int64(until)))
		s.deleteService("anna", "cart", time.UnixMilli(0)) // This is what -retry sends.
		s.passes(3)
		if !s.finds("anna") {
			t.Error("a dry run or a retry has deleted data")
		}
		s.deleteService("anna", "zoo", time.Now())
		for d, known := range map[records.Deletion]bool{
			{Tenant: "anna", Service: "shop", Until: until}:     true,
			{Tenant: "anna", Service: "shop", Until: until + 1}: false,
			{Tenant: "anna", Service: "cart", Until: until}:     false,
			{Tenant: "anna", Until: until}:                      false,
		} {
			if s.unfinished(tenants, d, true).GetKnown() != known {
				t.Errorf("%s is known: %t", d, !known)
			}
		}
		if s.previewRefusal("anna", "cart") != "" {
			t.Error("a preview is refused without a mirror")
		}
		// A deletion that is known needs no command, so not even a mirror makes it fail.
		s.mirror()
		s.unfinished(tenants, records.Deletion{Tenant: "anna", Service: "shop", Until: until}, false)
		s.deleteService("anna", "cart", time.UnixMilli(0))
		if s.previewRefusal("anna", "cart") == "" {
			t.Error("a preview is not refused beside a mirror")
		}
	})
}

// A group that is losing a range, or has lost it, cannot tell what a deletion has left there.
func TestChecksOfDeletionsWaitForMoves(t *testing.T) {
	const tenants, streams = clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM
	onSingle(t, func(t *testing.T, s *single) {
		s.add(servicesBlock("anna", blockTime, "cart"))
		deletion := records.Deletion{Tenant: "anna", Until: ulid.Timestamp(time.Now())}
		before := s.ranges.Lookup(tenants, 0)
		after := &clusterv1.Range{RangeId: 99, Keyspace: tenants, GroupId: dataGroup + 1, Epoch: before.GetEpoch() + 1}
		for _, kind := range []raftlogv1.MoveStep_Step{
			raftlogv1.MoveStep_STEP_OPEN, raftlogv1.MoveStep_STEP_FENCE, raftlogv1.MoveStep_STEP_SEAL,
			raftlogv1.MoveStep_STEP_LEAVE, raftlogv1.MoveStep_STEP_PURGE,
		} {
			step := &raftlogv1.MoveStep{Step: kind, OperationId: 1, Copy: 1, Before: before, After: after}
			for more := true; more; {
				moved, err := s.Service().StepMove(t.Context(), &nodev1.StepMoveRequest{GroupId: dataGroup, Step: step})
				if err != nil || moved.GetRefusal() != "" {
					t.Fatalf("%v: %v, %v", kind, moved, err)
				}
				more = moved.GetOutcome().GetMore()
			}
			got, err := s.Service().InspectDeletion(t.Context(), &nodev1.BegunDeletion{
				GroupId: dataGroup, Range: s.whole(tenants)[0],
				Deletion: &raftlogv1.DeletedService{Tenant: deletion.Tenant, Until: deletion.Until},
			})
			if status.Code(err) != codes.Unavailable {
				t.Errorf("after %v the dry run returns %v, %v", kind, got, err)
			}
			s.unfinished(streams, deletion, true) // The group's other range is not affected.
		}
	})
}

func (s *single) previewRefusal(tenant, service string) string {
	listed, err := s.Service().ListServiceDeletions(s.t.Context(), &nodev1.ListServiceDeletionsRequest{
		GroupId: dataGroup, Ranges: s.whole(clusterv1.Keyspace_KEYSPACE_TENANT), Tenant: tenant, Preview: service,
	})
	s.check(err)
	return listed.GetDeletions()[0].GetRefusal()
}

// The first piece of a tenant's deletion stores the cutoff, and may remove no block.
func TestFirstPieceIsCompletedAtAnyAge(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		old := blockTime.Add(-time.Hour)
		s.add(servicesBlock("anna", old, "cart"))
		piece := s.whole(clusterv1.Keyspace_KEYSPACE_TENANT)
		_, piece[0].Hi = clusterv1.TenantSpan("anna")
		piece[0].Lo = piece[0].Hi - 1
		request := &nodev1.DeleteTenantRequest{GroupId: dataGroup, Ranges: piece, Tenant: "anna", Until: ulid.Timestamp(old)}
		_, err := s.Service().DeleteTenant(t.Context(), request)
		if err != nil || !s.finds("anna") {
			t.Fatalf("the first piece has failed, or has removed the block: %v", err)
		}
		if s.passes(3); s.finds("anna") {
			t.Error("the deletion was not completed")
		}
	})
}

func TestDeletionSaysWhatItDid(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		try := func(tenant string) (*nodev1.DeleteTenantResponse, error) {
			return s.Service().DeleteTenant(t.Context(), &nodev1.DeleteTenantRequest{
				GroupId: dataGroup, Ranges: s.whole(clusterv1.Keyspace_KEYSPACE_TENANT), Tenant: tenant,
				Until: ulid.Timestamp(time.Now()),
			})
		}
		s.add(servicesBlock("anna", blockTime, "cart"))
		s.bucket.failing.Store(true)
		if got, err := try("anna"); got.GetBlocks() != 1 || got.GetObjectBytes() != 1000 || got.GetRecording().GetError() == "" {
			t.Errorf("during an outage: %v, %v", got, err)
		}
		s.setOwner(otherCluster, "")
		if got, err := try("bert"); got.GetRecording().GetSkipped() == "" {
			t.Errorf("with a foreign bucket: %v, %v", got, err)
		}
		for _, tenant := range []string{"", strings.Repeat("a", metastorev1.MaxTenantBytes+1)} {
			if _, err := try(tenant); err == nil || !strings.Contains(err.Error(), "the tenant's name has") {
				t.Errorf("a name of %d bytes: %v", len(tenant), err)
			}
		}
	})
}
