package statemachine_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

func retentionRecord(r *replica) (record *raftlogv1.RetentionRecord) {
	r.t.Helper()
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		record = v.Retention
		return nil
	}})
	return record
}

func (r *replica) sweep(sweep *raftlogv1.RetentionSweep) *raftlogv1.Result {
	r.t.Helper()
	return r.apply(command(raftlogv1.Kind_KIND_SWEEP_RETENTION, sweep))
}

func (r *replica) approve(approval *raftlogv1.RetentionApproval) *raftlogv1.Result {
	r.t.Helper()
	return r.apply(command(raftlogv1.Kind_KIND_APPROVE_RETENTION, approval))
}

// A retention sweep is refused if the retention record has changed since the sweep was planned. A sweep that completes a retention
// pass ends all approvals that operators have given, unless the sweep has skipped an index shard.
func TestSweepKeepsToItsRecord(t *testing.T) {
	first, second := inPartition(10, 1, "acme", 1), inPartition(11, 1, "acme", 1)
	r := filled(t, first, second)
	epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
	sweep := func(record uint64, mark int64, shards ...*raftlogv1.ExpiredShard) *raftlogv1.RetentionSweep {
		s := &raftlogv1.RetentionSweep{Decision: &raftlogv1.RetentionDecision{LeaderEpoch: epoch, Shards: shards}, Record: record}
		if mark != 0 {
			s.Mark = &raftlogv1.RetentionMark{At: mark, Seen: 7}
		}
		return s
	}
	if record := retentionRecord(r); record.GetRevision() != 0 || record.GetMark() != nil {
		t.Fatalf("a new group has the record %v", record)
	}
	wantStatus(t, r.sweep(sweep(0, 100)), raftlogv1.Result_STATUS_OK)
	marked := retentionRecord(r)
	if marked.GetMark().GetAt() != 100 || marked.GetMark().GetSeen() != 7 || marked.GetRevision() != r.applied {
		t.Fatalf("the record is %v", marked)
	}

	approval := &raftlogv1.RetentionApproval{Period: 5, Until: 90, Tenant: "acme"}
	wantStatus(t, r.approve(approval), raftlogv1.Result_STATUS_OK)
	wantStatus(t, r.approve(approval), raftlogv1.Result_STATUS_ALREADY)
	approved := retentionRecord(r)
	if len(approved.GetApprovals()) != 1 || !proto.Equal(approved.GetApprovals()[0], approval) || approved.GetMark().GetAt() != 100 {
		t.Fatalf("the record is %v", approved)
	}
	shards := listed(t, r)
	wantStatus(t, r.sweep(sweep(marked.GetRevision(), 200, expired(shards[0]))), raftlogv1.Result_STATUS_CONFLICT)
	if left := listed(t, r); len(left) != 2 {
		t.Errorf("a sweep on an old record removed something: %v", left)
	}

	changed := expired(shards[1])
	changed.Revision--
	wantStatus(t, r.sweep(sweep(approved.GetRevision(), 200, expired(shards[0]), changed)), raftlogv1.Result_STATUS_OK)
	if left := listed(t, r); len(left) != 1 || !proto.Equal(retentionRecord(r), approved) {
		t.Errorf("something stayed: %v, but the record is %v", left, retentionRecord(r))
	}
	if err := r.machine.Sync(); err != nil {
		t.Fatal(err)
	}
	r.crash()
	wantStatus(t, r.sweep(sweep(approved.GetRevision(), 200, expired(shards[1]))), raftlogv1.Result_STATUS_OK)
	if record := retentionRecord(r); record.GetMark().GetAt() != 200 || len(record.GetApprovals()) != 0 || len(listed(t, r)) != 0 {
		t.Errorf("the record is %v", record)
	}
}

func TestSweepsRefused(t *testing.T) {
	r := filled(t, inPartition(10, 1, "acme", 1))
	epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
	decision := &raftlogv1.RetentionDecision{LeaderEpoch: epoch}
	for name, c := range map[string]struct {
		sweep *raftlogv1.RetentionSweep
		want  raftlogv1.Result_Status
	}{
		"no decision": {&raftlogv1.RetentionSweep{}, raftlogv1.Result_STATUS_INVALID},
		"no moment":   {&raftlogv1.RetentionSweep{Decision: decision, Mark: &raftlogv1.RetentionMark{}}, raftlogv1.Result_STATUS_INVALID},
		"no name": {&raftlogv1.RetentionSweep{Decision: &raftlogv1.RetentionDecision{LeaderEpoch: epoch, Shards: []*raftlogv1.ExpiredShard{{}}}},
			raftlogv1.Result_STATUS_INVALID},
		"deposed leader": {&raftlogv1.RetentionSweep{Decision: &raftlogv1.RetentionDecision{LeaderEpoch: epoch - 1}, Mark: &raftlogv1.RetentionMark{At: 1}},
			raftlogv1.Result_STATUS_STALE_LEADER},
	} {
		if got := r.sweep(c.sweep).GetStatus(); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
	for _, approval := range []*raftlogv1.RetentionApproval{{}, {Period: 1}, {Until: 1}, {Period: -1, Until: 1}} {
		wantStatus(t, r.approve(approval), raftlogv1.Result_STATUS_INVALID)
	}
	if record := retentionRecord(r); record.GetRevision() != 0 {
		t.Errorf("the record is %v", record)
	}
	statuses := []raftlogv1.Result_Status{}
	for i := range statemachine.ApprovalsMax + 1 {
		statuses = append(statuses, r.approve(&raftlogv1.RetentionApproval{Period: 1, Until: int64(i + 1)}).GetStatus())
	}
	if slices.Index(statuses, raftlogv1.Result_STATUS_CONFLICT) != statemachine.ApprovalsMax {
		t.Errorf("answers %v", statuses)
	}
}

// Undoing retention withdraws the tombstones that sweeps have created since a given time. A tombstone stays if another tombstone
// would still delete the same objects. After the undo, further sweeps need an operator's approval.
func TestUndoRetention(t *testing.T) {
	const hour = int64(time.Hour)
	older, old, young := inPartition(10, 1, "acme", 1), inPartition(11, 1, "acme", 1), inPartition(12, 1, "acme", 1)
	r := filled(t, older, old, young, inPartition(10, 1, "other", 1))
	epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
	at := func(now int64, kind raftlogv1.Kind, payload interface{ MarshalVT() ([]byte, error) }) *raftlogv1.Result {
		t.Helper()
		return r.applyEntry(&raftlogv1.Entry{ProposedAt: uint64(now), Commands: []*raftlogv1.Command{command(kind, payload)}})
	}
	sweep := func(now int64, tenant string, partition uint64) {
		t.Helper()
		for _, info := range listed(t, r) {
			if info.Tenant == tenant && info.Partition == partition*index.PartitionSeconds {
				wantStatus(t, at(now, raftlogv1.Kind_KIND_SWEEP_RETENTION, &raftlogv1.RetentionSweep{
					Record: retentionRecord(r).GetRevision(), Decision: &raftlogv1.RetentionDecision{LeaderEpoch: epoch, Shards: []*raftlogv1.ExpiredShard{expired(info)}},
				}), raftlogv1.Result_STATUS_OK)
			}
		}
	}
	undo := func(now, since int64) *raftlogv1.RetentionUndone {
		t.Helper()
		result := at(now, raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{Since: since})
		wantStatus(t, result, raftlogv1.Result_STATUS_OK)
		outcome := &raftlogv1.RetentionUndone{}
		if err := outcome.UnmarshalVT(result.GetPayload()); err != nil {
			t.Fatal(err)
		}
		return outcome
	}
	sweep(100*hour, "acme", 11) // this tombstone also covers earlier partitions
	sweep(102*hour, "acme", 10)
	sweep(102*hour, "acme", 12)
	sweep(102*hour, "other", 10)
	if record := retentionRecord(r); record.GetUndone() != 0 {
		t.Errorf("the record is %v", record)
	}
	if got := undo(103*hour, 101*hour); got.GetIndexShards() != 2 || got.GetLate() != 1 || got.GetOldest() != 10*index.PartitionSeconds {
		t.Errorf("undone %v", got)
	}
	if left := lines(stored(t, r), "tombstone"); len(left) != 2 {
		t.Errorf("left %v", left)
	}
	if record := retentionRecord(r); record.GetUndone() != 103*hour {
		t.Errorf("the record is %v", record)
	}
	// A block that is added again keeps its object, even without an undo.
	wantStatus(t, r.apply(addCommand(young)), raftlogv1.Result_STATUS_OK)
	sweep(104*hour, "acme", 12)
	if left := lines(stored(t, r), "tombstone"); len(left) != 3 {
		t.Errorf("left %v", left)
	}
	wantStatus(t, r.apply(addCommand(young)), raftlogv1.Result_STATUS_OK)
	if left := lines(stored(t, r), "tombstone"); len(left) != 2 {
		t.Errorf("left %v", left)
	}
	// A tombstone cannot be withdrawn once its extra delay (RetentionKept) has ended, because its objects may already be deleted.
	if got := undo(125*hour, 0); got.GetIndexShards()+got.GetLate() != 1 {
		t.Errorf("undone %v", got)
	}
	if got := undo(130*hour, 0); got.GetIndexShards()+got.GetLate() != 0 {
		t.Errorf("undone %v", got)
	}
}

// If a partition has changed since a retention sweep was planned, the sweep must keep that partition and all later ones. The
// tombstones of the later partitions would also delete the objects of the changed partition.
func TestSweepSparesWhatFollows(t *testing.T) {
	r := filled(t, inPartition(10, 1, "acme", 1), inPartition(11, 1, "acme", 1), inPartition(11, 1, "other", 1))
	epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
	decision := &raftlogv1.RetentionDecision{LeaderEpoch: epoch}
	for _, info := range listed(t, r) {
		decision.Shards = append(decision.Shards, expired(info))
	}
	r.apply(addCommand(inPartition(10, 2, "acme", 1))) // a late block changes partition 10
	wantStatus(t, r.sweep(&raftlogv1.RetentionSweep{Decision: decision}), raftlogv1.Result_STATUS_OK)
	if left := listed(t, r); len(left) != 2 || left[0].Tenant != "acme" || left[1].Tenant != "acme" {
		t.Errorf("left %v", left)
	}
}

// A sweep keeps segments that a worker is compacting. Otherwise the objects of the job's results would be deleted, and live tenant
// blocks with the same ids would lose their data. Such blocks exist if a rebuild has added the results of another metastore's job.
func TestSweepSparesCompactedSegments(t *testing.T) {
	a, b := inPartition(10, 1, "", 0), inPartition(10, 2, "", 0)
	live := inPartition(10, 1, "acme", 1)
	for name, c := range map[string]struct {
		kind raftlogv1.Kind
		now  uint64
		want int
	}{
		"while it works":               {raftlogv1.Kind_KIND_SWEEP_RETENTION, 98, 0},
		"once nobody is at it":         {raftlogv1.Kind_KIND_SWEEP_RETENTION, 99, 1},
		"not in the first data format": {raftlogv1.Kind_KIND_DECIDE_RETENTION, 98, 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := filled(t, proto.CloneOf(a), proto.CloneOf(b), proto.CloneOf(live))
			epoch := r.apply(claim("a", 1)).GetLeaderEpoch()
			completion := runningJob(t, r, epoch, a, b)
			decision := &raftlogv1.RetentionDecision{LeaderEpoch: epoch}
			for _, info := range listed(t, r) {
				if info.Tenant == "" {
					decision.Shards = append(decision.Shards, expired(info))
				}
			}
			sweep := command(c.kind, decision)
			if c.kind == raftlogv1.Kind_KIND_SWEEP_RETENTION {
				sweep = command(c.kind, &raftlogv1.RetentionSweep{Decision: decision})
			}
			wantStatus(t, r.applyEntry(&raftlogv1.Entry{ProposedAt: c.now, Commands: []*raftlogv1.Command{sweep}}), raftlogv1.Result_STATUS_OK)
			completion.Blocks = []*metastorev1.BlockMeta{proto.CloneOf(live)}
			wantStatus(t, r.apply(decisionCommand(&raftlogv1.CompactionDecision{
				LeaderEpoch: epoch, LastToken: 1, Complete: []*raftlogv1.JobCompletion{completion},
			})), raftlogv1.Result_STATUS_OK)
			if late := lines(stored(t, r), "tombstone late"); len(late) != c.want {
				t.Errorf("tombstones of results: %v, want %d", late, c.want)
			}
			if found := (request{[]string{"acme"}, 0, 9000, `{}`, nil}).blocks(t, r); len(found) == 0 {
				t.Error("the live block is gone")
			}
		})
	}
}
