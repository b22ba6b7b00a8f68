package raft

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	dbsm "github.com/lni/dragonboat/v4/statemachine"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/statemachine"
)

const unknownKind = raftlogv1.Kind(9999)

func machineOf(h *Host, g *Replica) *machine {
	return &machine{Machine: g.machine.Load(), host: h, replica: g}
}

// An entry that cannot be applied stops its replica. The replica then refuses all calls that would assume the entry was applied.
func TestBadEntryStopsTheReplica(t *testing.T) {
	h := openHost(t)
	g := h.Replicas()[0]
	applyOne(t, g)
	var err error
	wait.For(t, "the entry", func() bool {
		_, err = g.Propose(t.Context(), &raftlogv1.Command{Kind: unknownKind, RequestId: NewRequestID()})
		return !errors.Is(err, fault.ErrNotReady) // there may be an election
	})
	if !errors.Is(err, fault.ErrAmbiguous) {
		t.Errorf("the proposal ended with %v", err)
	}
	wait.For(t, "the replica to stop", func() bool { return !h.runs(g.GroupID) })
	report := &nodev1.GroupReplica{GroupId: g.GroupID, ReplicaId: g.ID}
	h.DescribeFailure(report)
	entry := report.GetFailure().GetEntry()
	if report.GetState() != nodev1.ReplicaState_REPLICA_STATE_FAILED || !strings.Contains(report.GetError(), fmt.Sprintf("entry %d (9999) cannot", entry)) {
		t.Errorf("the report is %v", report)
	}
	if _, err := h.Place(h.options.Cluster.FirstMap().GetGroups()[0]); !errors.Is(err, ErrStopped) {
		t.Errorf("placed again: %v", err)
	}

	// Dragonboat may make these calls before it notices that the replica has stopped.
	m := machineOf(h, g)
	if answer, err := m.Lookup(statemachine.ReadStatus{}); !errors.Is(err, fault.ErrNotReady) {
		t.Errorf("a lookup: %v, %v", answer, err)
	}
	// Dragonboat closes its own machine at any moment now, which would release a snapshot that the test has prepared on it.
	db, err := h.engine.DB(g.GroupID)
	if err != nil {
		t.Fatal(err)
	}
	m.Machine = statemachine.NewData(db, h.cache)
	prepared, err := m.PrepareSnapshot()
	var sent bytes.Buffer
	if err := errors.Join(err, m.SaveSnapshot(prepared, &sent, nil)); !errors.Is(err, dbsm.ErrSnapshotStopped) || sent.Len() > 0 {
		t.Errorf("a snapshot of %d bytes: %v", sent.Len(), err)
	}
	record := raftpb.Update{ShardID: g.GroupID, ReplicaID: g.ID, Snapshot: raftpb.Snapshot{Index: entry, Term: 1, OnDiskIndex: entry}}
	if err := (guardedLog{h.Log(), h}).SaveSnapshots([]raftpb.Update{record}); !errors.Is(err, dbsm.ErrSnapshotStopped) {
		t.Errorf("a snapshot record: %v", err)
	}
	if index, err := h.raftLog.snapshot(g.GroupID, g.ID); index != 0 || err != nil {
		t.Errorf("the log has a record at %d: %v", index, err)
	}
}

// If an entry of a batch panics, the store keeps exactly the entries before it.
func TestPanicInABatch(t *testing.T) {
	h := openHost(t)
	db, err := h.engine.DB(2)
	if err != nil {
		t.Fatal(err)
	}
	m := &machine{Machine: statemachine.NewData(db, h.cache), host: h, replica: h.newReplica(2, 7)}
	m.BeforeFormat(func(uint32) error { panic("a bug") }) // only KIND_MARK needs a newer data format, so only that command panics
	var batch []dbsm.Entry
	for i, kind := range []raftlogv1.Kind{raftlogv1.Kind_KIND_ADD_BLOCK, raftlogv1.Kind_KIND_MARK, raftlogv1.Kind_KIND_ADD_BLOCK} {
		encoded, err := (&raftlogv1.Entry{Commands: []*raftlogv1.Command{{Kind: kind}}}).MarshalVT()
		if err != nil {
			t.Fatal(err)
		}
		batch = append(batch, dbsm.Entry{Index: uint64(1 + i), Cmd: encoded})
	}
	results, err := m.Update(batch)
	if err != nil || results[0].Result.Data == nil || results[1].Result.Data != nil || results[2].Result.Data != nil {
		t.Errorf("the results are %v, %v", results, err)
	}
	if _, err := m.Update(batch[2:]); err != nil {
		t.Error(err)
	}
	if applied, err := m.lastApplied(); applied != 1 || err != nil {
		t.Errorf("the store is at entry %d: %v", applied, err)
	}
	if err := h.Stopped(2, 7); err == nil || !strings.Contains(err.Error(), "entry 2 (KIND_MARK) cannot be applied: panic: a bug") {
		t.Errorf("stopped by %v", err)
	}
	applyOne(t, h.Replica(1))
}

type panickingReader struct{}

func (panickingReader) Read([]byte) (int, error) { panic("corrupted block") }

// A wrong checksum in the middle of a snapshot makes dragonboat's reader panic. That must stop only the replica.
func TestDamageInTheMiddleOfASnapshot(t *testing.T) {
	h := openHost(t)
	g := h.Replicas()[0]
	applyOne(t, g)
	m := machineOf(h, g)
	prepared, err := m.PrepareSnapshot()
	var sent bytes.Buffer
	if err := errors.Join(err, m.SaveSnapshot(prepared, &sent, nil)); err != nil {
		t.Fatal(err)
	}
	// Dragonboat never applies entries while it restores a snapshot. This test bypasses dragonboat, so it restores into a state machine
	// of its own, which the running replica does not update.
	spare, err := h.options.Engine.DB(99)
	if err != nil {
		t.Fatal(err)
	}
	m.Machine = statemachine.NewDirectory(spare, h.cache)
	damaged := io.MultiReader(io.LimitReader(&sent, int64(sent.Len()/2)), panickingReader{})
	if err := m.RecoverFromSnapshot(damaged, nil); !errors.Is(err, dbsm.ErrSnapshotStopped) {
		t.Errorf("dragonboat gets %v", err)
	}
	if err := h.Stopped(g.GroupID, g.ID); err == nil || !strings.Contains(err.Error(), "corrupted block") {
		t.Errorf("stopped by %v", err)
	}
	if left, err := os.ReadDir(filepath.Join(h.dataDir, "store", "scratch")); len(left) > 0 {
		t.Errorf("tables are left: %v, %v", left, err)
	}
}

func TestBothKindsOfAddNameTheirBlock(t *testing.T) {
	payload, err := (&metastorev1.BlockMeta{Id: "B"}).MarshalVT()
	if err != nil {
		t.Fatal(err)
	}
	for kind, id := range map[raftlogv1.Kind]string{raftlogv1.Kind_KIND_ADD_BLOCK: "B", raftlogv1.Kind_KIND_ADD_TENANT_BLOCK: "B", unknownKind: ""} {
		if got := addedBlock(&raftlogv1.Command{Kind: kind, Payload: payload}).GetId(); got != id {
			t.Errorf("%s adds block %q, want %q", kind, got, id)
		}
	}
}
