package raft

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// applyOne makes a group apply one entry, and returns its applied index.
func applyOne(t *testing.T, g *Replica) (applied uint64) {
	t.Helper()
	wait.For(t, "an entry and a read", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := g.Propose(ctx, &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_CHANGE_DIRECTORY, RequestId: NewRequestID()}); err != nil {
			return false
		}
		status, err := g.Read(ctx, statemachine.ReadStatus{})
		if err == nil {
			applied = status.(statemachine.Status).Applied
		}
		return err == nil
	})
	return applied
}

// afterCrash returns the last entry of a group that its store has on disk.
func afterCrash(t *testing.T, h *Host, g *Replica) uint64 {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "store")
	// The store is too new to run compactions, so its files do not change during the copy.
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(h.options.DataDir, "store"))); err != nil {
		t.Fatal(err)
	}
	engine, err := kv.OpenEngine(dir, kv.EngineOptions{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = engine.Close() }()
	db, err := engine.DB(g.GroupID)
	if err != nil {
		t.Fatal(err)
	}
	applied, err := statemachine.NewDirectory(db, statemachine.NewCache(0)).Open(nil)
	if err != nil {
		t.Fatal(err)
	}
	return applied
}

// A snapshot record is saved only after its data is flushed. The group keeps working meanwhile.
func TestNoRecordBeforeItsData(t *testing.T) {
	h := openHost(t)
	g := h.Replicas()[0]
	applied := applyOne(t, g)
	before := h.engine.DiskUsage()
	made := make(chan error, 1)
	func() {
		h.raftLog.store.noting.Lock() // keep the flush from completing
		defer h.raftLog.store.noting.Unlock()
		go func() {
			_, err := g.RequestRecord(t.Context(), dragonboat.SnapshotOption{})
			made <- err
		}()
		wait.For(t, "the write-out", func() bool { return h.engine.DiskUsage() > before })
		applyOne(t, g)
		if index, err := h.raftLog.snapshot(g.GroupID, g.ID); err != nil || index != 0 {
			t.Errorf("a record at %d during its write-out: %v", index, err)
		}
	}()
	if err := <-made; err != nil {
		t.Fatal(err)
	}
	record, err := h.raftLog.record(g.GroupID, g.ID)
	if durable := afterCrash(t, h, g); err != nil || record.OnDiskIndex < applied || durable < record.OnDiskIndex {
		t.Errorf("applied %d, the record stands for %d, the disk has %d: %v", applied, record.OnDiskIndex, durable, err)
	}
}

// A flush for one group's record also covers everything that other groups had applied when it started, but nothing later.
func TestRecordsShareAWriteOut(t *testing.T) {
	h := openHost(t)
	g, store := h.Replicas()[0], h.raftLog.store
	before := applyOne(t, g)
	if err := store.upTo(g.GroupID+1, 1, 1); err != nil {
		t.Fatal(err)
	}
	after := applyOne(t, g)
	err := store.upTo(g.GroupID, g.ID, before)
	if durable := afterCrash(t, h, g); err != nil || durable < before || durable >= after {
		t.Errorf("the disk has %d, want %d and not %d: %v", durable, before, after, err)
	}
	if err := store.upTo(g.GroupID, g.ID, after); err != nil || afterCrash(t, h, g) < after {
		t.Errorf("%d was not written out: %v", after, err)
	}
}

// Sync blocks the group, so it flushes the store only for a snapshot that came from another node.
func TestSyncWritesOutWhatTheLogReliesOn(t *testing.T) {
	h := openHost(t)
	g := h.Replicas()[0]
	applied := applyOne(t, g)
	m := machineOf(h, g)
	if err := m.Sync(); err != nil || afterCrash(t, h, g) >= applied {
		t.Fatalf("written out without a record: %v", err)
	}
	received := raftpb.Snapshot{Index: applied, Term: 1, OnDiskIndex: applied}
	if err := h.Log().SaveSnapshots([]raftpb.Update{{ShardID: g.GroupID, ReplicaID: g.ID, Snapshot: received}}); err != nil {
		t.Fatal(err)
	}
	if err := m.Sync(); err != nil || afterCrash(t, h, g) < applied {
		t.Errorf("not written out for a record: %v", err)
	}
}
