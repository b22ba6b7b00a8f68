package statemachine_test

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// This file needs no other test file, and only the API of release 0.1.0, because .ci/released runs it in each release.

var replayedLogs = flag.String("logs", "testdata/tour-*.pb", "the recorded logs of TestReplay")

func TestReplay(t *testing.T) {
	files, err := filepath.Glob(*replayedLogs)
	if err != nil || len(files) == 0 {
		t.Fatalf("no log matches %s: %v", *replayedLogs, err)
	}
	engine, err := kv.OpenEngine(t.TempDir(), kv.EngineOptions{Durability: kv.NoWAL})
	if err != nil {
		t.Fatal(err)
	}
	defer engine.Close()
	for i, file := range files {
		db, err := engine.DB(uint64(1 + i))
		if err != nil {
			t.Fatal(err)
		}
		machine := makerOfLog(file)(db, statemachine.NewCache(1<<20))
		wantSums(t, file, replay(t, machine, file, func(*raftlogv1.Command) {}))
	}
}

func makerOfLog(file string) func(*kv.DB, *statemachine.Cache) *statemachine.Machine {
	if strings.HasPrefix(filepath.Base(file), "directory") {
		return statemachine.NewDirectory
	}
	return statemachine.NewData
}

// replay applies a recorded log, and calls succeeded for each command that took effect. It returns three checksums: of
// the results' statuses, of the final rows, and of the outcomes and rows after each entry. Messages may change.
func replay(t *testing.T, machine sm.IOnDiskStateMachine, file string, succeeded func(*raftlogv1.Command)) string {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(file, err)
		}
	}
	rest, err := os.ReadFile(file)
	must(err)
	if compressed, err := gzip.NewReader(bytes.NewReader(rest)); err == nil { // Only large logs are compressed.
		rest, err = io.ReadAll(compressed)
		must(err)
	}
	statuses, steps := sha256.New(), sha256.New()
	var state statemachine.Hash
	for index := uint64(1); len(rest) > 0; index++ {
		encoded := rest[4:][:binary.BigEndian.Uint32(rest)]
		rest = rest[4+len(encoded):]
		entry, results := &raftlogv1.Entry{}, &raftlogv1.Results{}
		must(entry.UnmarshalVT(encoded))
		applied, err := machine.Update([]sm.Entry{{Index: index, Cmd: encoded}})
		must(err)
		must(results.UnmarshalVT(applied[0].Result.Data))
		for i, result := range results.GetResults() {
			fmt.Fprintln(statuses, result.GetStatus(), result.GetRoute().GetReason(), result.GetLeaderEpoch())
			fmt.Fprintf(steps, "%x\n", result.GetPayload())
			if result.GetStatus() == raftlogv1.Result_STATUS_OK {
				succeeded(entry.Commands[i])
			}
		}
		hash, err := machine.Lookup(statemachine.ReadHash{})
		must(err)
		state = hash.(statemachine.Hash)
		steps.Write(state[:])
	}
	return fmt.Sprintf("results %x\nstate %x\nsteps %x\n", statuses.Sum(nil), state, steps.Sum(nil))
}

func wantSums(t *testing.T, file, got string) {
	t.Helper()
	if want, err := os.ReadFile(file + ".sum"); err != nil || got != string(want) {
		t.Errorf("%s: got\n%swant\n%s(%v)\nreplicas of two releases would diverge, so the change needs a new data format",
			file, got, want, err)
	}
}
