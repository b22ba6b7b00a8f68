package raft

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/storage/kv"
)

func TestHalvesOfAReplica(t *testing.T) {
	for name, test := range map[string]struct {
		replicaState replicaState
		ok           bool
	}{
		"new":                              {replicaState{replicaID: 3}, true},
		"started before":                   {replicaState{replicaID: 3, recorded: 3, logged: true, applied: 9, synced: 9}, true},
		"applied more than was synced":     {replicaState{replicaID: 3, recorded: 3, logged: true, applied: 10, synced: 9}, true},
		"crash before anything was synced": {replicaState{replicaID: 3, recorded: 3, logged: true}, true},
		"crash before the log was made":    {replicaState{replicaID: 3, recorded: 3}, true},
		"store lost":                       {replicaState{replicaID: 3, logged: true}, false},
		"data of an unknown group":         {replicaState{replicaID: 3, applied: 1}, false},
		"another replica":                  {replicaState{replicaID: 3, recorded: 4, logged: true}, false},
		"log lost":                         {replicaState{replicaID: 3, recorded: 3, applied: 1}, false},
		"removed before":                   {replicaState{replicaID: 3, removed: 3}, false},
		"being removed":                    {replicaState{replicaID: 3, recorded: 3, removing: 3, logged: true, applied: 9, synced: 9}, false},
		"one before is being removed":      {replicaState{replicaID: 4, recorded: 3, removing: 3}, false},
		"store older than the log":         {replicaState{replicaID: 3, recorded: 3, logged: true, applied: 8, synced: 9}, false},
	} {
		if err := test.replicaState.fault(); (err == nil) != test.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The store durably records a replica before the replica's Raft log may be created.
func TestReplicaRecordIsDurable(t *testing.T) {
	dir := t.TempDir()
	for round, want := range []uint64{0, 7} {
		engine, err := kv.OpenEngine(dir, kv.EngineOptions{})
		if err != nil {
			t.Fatal(err)
		}
		local, err := engine.DB(nodeNamespace)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := readID(local, replicasBucket, 2); err != nil || got != want {
			t.Errorf("round %d: replica %d is recorded, %v, want %d", round, got, err, want)
		}
		if err := recordReplica(engine, local, 2, 7); err != nil {
			t.Fatal(err)
		}
		if err := engine.Abandon(); err != nil { // a crash
			t.Fatal(err)
		}
	}
}

func TestSyncedFile(t *testing.T) {
	dir := t.TempDir()
	for _, applied := range []uint64{0, 1, 1 << 60} {
		if applied > 0 {
			if err := writeSynced(dir, 2, applied); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := readSynced(dir, 2); err != nil || got != applied {
			t.Errorf("read %d, %v, want %d", got, err, applied)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, syncedFile(2)), []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := readSynced(dir, 2); !errors.Is(err, fault.ErrDataDir) {
		t.Errorf("damaged: %v", err)
	}
}
