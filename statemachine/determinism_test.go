package statemachine_test

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// history returns a varied log: real and generated blocks, repeats, refusals of each kind, leadership claims, and entries with
// several commands.
func history(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	random, proposer := rand.New(rand.NewPCG(1, 1)), &replica{formats: formats}
	entries := []*raftlogv1.Entry{
		{ProposedAt: 5, Commands: []*raftlogv1.Command{addCommand(realBlocks(t)[0])}}, // before the group owns anything
		{ProposedAt: 7, Commands: []*raftlogv1.Command{initCommand(), switchCommand(proposer.format())}},
		{ProposedAt: 6, Commands: []*raftlogv1.Command{claim("node-a", 1)}},
	}
	var commands []*raftlogv1.Command
	for _, block := range realBlocks(t) {
		commands = append(commands, addCommand(block))
	}
	for range 100 {
		commands = append(commands, addCommand(randomBlock(random)))
	}
	random.Shuffle(len(commands), func(i, j int) { commands[i], commands[j] = commands[j], commands[i] })
	clock, epoch := uint64(100), uint64(1)
	for len(commands) > 0 {
		clock += random.Uint64N(20)
		entry := &raftlogv1.Entry{ProposedAt: clock - random.Uint64N(10)}
		n := min(1+random.IntN(4), len(commands))
		entry.Commands, commands = append(entry.Commands, commands[:n]...), commands[n:]
		switch random.IntN(10) {
		case 0: // a repeat
			entry.Commands = append(entry.Commands, entry.Commands[0])
		case 1:
			entry.Commands = append(entry.Commands, &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK, Payload: []byte("no block")})
		case 2:
			stale := addCommand(randomBlock(random))
			stale.Range.Epoch = 0
			entry.Commands = append(entry.Commands, stale)
		case 3:
			entry.Commands = append(entry.Commands, claim("node-b", epoch+1))
			epoch++
		case 4:
			entry.LeaderEpoch = epoch + uint64(random.IntN(2))
		}
		entries = append(entries, proposer.proposed(entry))
	}
	return entries
}

func claim(node string, term uint64) *raftlogv1.Command {
	return command(raftlogv1.Kind_KIND_CLAIM_LEADERSHIP, &raftlogv1.ClaimLeadership{NodeId: node, Term: term})
}

// A logMaker returns a log whose commands have the given data formats.
type logMaker func(t *testing.T, formats ...uint32) []*raftlogv1.Entry

// eachLog runs a test on varied logs of a data group: each in the newest data format, and the main ones in older formats too.
func eachLog(t *testing.T, test func(t *testing.T, log []*raftlogv1.Entry)) {
	for _, log := range []struct {
		name    string
		make    logMaker
		formats []uint32
	}{
		{"adds", history, newest},
		{"decisions", decisions, newest},
		{"transfers", transfers, newest},
		{"moves", moved, newest},
		{"transfers during an upgrade", transfers, upgrading},
		{"old adds", history, indexing},
		{"old decisions", decisions, inTurn},
		{"old transfers", transfers, inTurn},
		{"old moves", moved, packing},
	} {
		t.Run(log.name, func(t *testing.T) { test(t, log.make(t, log.formats...)) })
	}
}

func TestDeterministic(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		testDeterministic(t, statemachine.NewData, decisions(t, newest...))
		return
	}
	eachLog(t, func(t *testing.T, log []*raftlogv1.Entry) { testDeterministic(t, statemachine.NewData, log) })
	t.Run("unindexed blocks", func(t *testing.T) { testDeterministic(t, statemachine.NewData, switchedLayout(t, newest...)) })
	t.Run("ranges", func(t *testing.T) { testDeterministic(t, statemachine.NewData, rangeChanges(t)) })
	t.Run("directory", func(t *testing.T) { testDeterministic(t, statemachine.NewDirectory, directoryChanges(t, newest...)) })
}

// directoryChanges returns a log of valid and invalid directory changes.
func directoryChanges(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	w := newDirectoryWalk(t, 99, formats[0])
	for range 150 {
		w.step()
	}
	return w.recorded
}

// decisions returns a log of valid and invalid compaction decisions, mixed with retention, tenant deletions and operator
// commands.
func decisions(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	d := newDecider(t, 77, formats...)
	for range 150 {
		d.m.now += d.random.Int64N(5)
		switch d.random.IntN(12) {
		case 0:
			d.r.deleteTenant([]string{"acme", "other", "b"}[d.random.IntN(3)], ulid.MustParseStrict(d.m.fresh("", 0).Id).Time()-d.random.Uint64N(2))
		case 1:
			var decision raftlogv1.RetentionDecision
			decision.LeaderEpoch = d.epoch
			for _, info := range listed(t, d.r) {
				if d.random.IntN(3) == 0 {
					decision.Shards = append(decision.Shards, expired(info))
				}
			}
			d.r.apply(d.r.retention(&decision))
		case 2:
			for _, name := range slices.Sorted(maps.Keys(d.jobs()))[:min(1, len(d.jobs()))] {
				action := raftlogv1.ControlCompaction_Action(3 + d.random.IntN(2))
				d.r.apply(command(raftlogv1.Kind_KIND_CONTROL_COMPACTION, &raftlogv1.ControlCompaction{Action: action, Job: name}))
			}
		default:
			d.blind()
		}
	}
	return d.r.recorded
}

// transfers returns the log of a group that sends transfers to itself over an unreliable network.
func transfers(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	e := newExchange(t, 5, layouts["one group"], formats...)
	for range 300 {
		e.step()
	}
	return e.groups[0].recorded
}

// moved returns the log of a group that receives ranges from another group and moves them back.
func moved(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	e := newExchange(t, 6, layouts["two groups"], formats...)
	e.mover = &mover{}
	t.Cleanup(func() { e.mover.end(e) }) // runs before the stores are closed
	for range 300 {
		e.step()
	}
	e.mover.settle(e) // finish the move, because Check needs complete ranges
	if e.mover.moved == 0 || e.mover.givenUp == 0 {
		t.Errorf("%d moves, and %d that were given up", e.mover.moved, e.mover.givenUp)
	}
	return e.groups[1].recorded
}

// moreDirectoryChanges is like directoryChanges, but long enough to include moves.
func moreDirectoryChanges(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	w := newDirectoryWalk(t, 98, formats[0])
	for range 300 {
		w.step()
	}
	return w.recorded
}

type machineMaker func(*kv.DB, *statemachine.Cache) *statemachine.Machine

func testDeterministic(t *testing.T, maker machineMaker, log []*raftlogv1.Entry) {
	newReplica := func(t *testing.T) *replica { return newReplicaOf(t, maker) }
	reference := newReplica(t)
	var answers []*raftlogv1.Results
	for range log {
		answers = append(answers, reference.update(log, 1)...)
	}
	want := reference.hash()
	if status := reference.status(); status.Applied < 90 || status.LeaderEpoch < 1 {
		t.Fatalf("the history does too little: %+v", status)
	}
	reference.check()
	check := func(t *testing.T, r *replica) {
		t.Helper()
		if got := r.hash(); got != want {
			t.Errorf("hash %x, want %x", got, want)
		}
		if r.status().Applied != uint64(len(log)) {
			t.Errorf("applied %d of %d", r.status().Applied, len(log))
		}
	}

	t.Run("other batches", func(t *testing.T) {
		for seed := range uint64(5) {
			random := rand.New(rand.NewPCG(seed, 2))
			r := newReplica(t)
			for r.applied < uint64(len(log)) {
				before := r.applied
				n := min(1+random.IntN(30), len(log)-int(r.applied))
				for i, results := range r.update(log, n) {
					compareResults(t, results, answers[int(before)+i])
				}
			}
			check(t, r)
		}
	})

	t.Run("clean restart after each entry", func(t *testing.T) {
		r := newReplica(t)
		for i := range log {
			r.update(log, 1)
			r.close()
			r.open()
			if r.applied != uint64(i+1) {
				t.Fatalf("stopped at %d, opened at %d", i+1, r.applied)
			}
		}
		check(t, r)
	})

	t.Run("crash after each entry", func(t *testing.T) {
		r := newReplica(t)
		for i := range log {
			for r.applied <= uint64(i) { // replay the entries that the crash lost
				r.update(log, 1)
			}
			if i%7 == 0 {
				if err := r.machine.Sync(); err != nil {
					t.Fatal(err)
				}
			}
			r.crash()
			if r.applied < uint64(i/7*7+1) {
				t.Fatalf("synced up to %d, opened at %d", i/7*7+1, r.applied)
			}
		}
		r.update(log, len(log)-int(r.applied))
		check(t, r)
	})

	t.Run("snapshot", func(t *testing.T) {
		for _, at := range []int{0, 1, 2, len(log) / 2, len(log)} {
			source := newReplica(t)
			source.update(log, at)
			snapshot := save(t, source, func() {
				source.update(log, len(log)-at) // the snapshot must not include these entries
			})
			fresh, dirty := newReplica(t), newReplica(t)
			addUnrelatedState(t, dirty, log[0].Commands[0].GetKind() == raftlogv1.Kind_KIND_BOOTSTRAP_DIRECTORY)
			for _, r := range []*replica{fresh, dirty} {
				if err := r.machine.RecoverFromSnapshot(bytes.NewReader(snapshot), nil); err != nil {
					t.Fatal(err)
				}
				r.applied = r.status().Applied
				if r.applied != uint64(at) {
					t.Fatalf("recovered at %d, want %d", r.applied, at)
				}
				if r == fresh { // only the fresh replica restarts; the dirty one must drop its caches while it runs
					r.crash() // an installed snapshot must survive a crash
				}
				if r.applied != uint64(at) {
					t.Fatalf("recovered at %d, opened at %d", at, r.applied)
				}
				r.update(log, len(log)-at)
				check(t, r)
			}
		}
	})

	t.Run("damaged snapshot changes nothing", func(t *testing.T) {
		snapshot := save(t, reference, func() {})
		r := newReplica(t)
		r.update(log, 10)
		before := r.hash()
		for _, size := range []int{0, 1, len(snapshot) / 2, len(snapshot) - 1} {
			if err := r.machine.RecoverFromSnapshot(bytes.NewReader(snapshot[:size]), nil); err == nil {
				t.Errorf("%d of %d bytes were accepted", size, len(snapshot))
			}
			if r.hash() != before {
				t.Fatalf("%d of %d bytes changed the state", size, len(snapshot))
			}
		}
	})
}

// addUnrelatedState gives a replica state that is not in the log.
func addUnrelatedState(t *testing.T, r *replica, directory bool) {
	if directory {
		r.apply(bootstrapCommand(t, "another"))
		for i := range 20 {
			r.apply(changeCommand(0, register(testNode(fmt.Sprint("soil", i), 1))))
		}
		return
	}
	for _, garbage := range realBlocks(t)[:20] {
		garbage.Shard += 100
		r.initialize()
		r.apply(addCommand(garbage))
	}
}

// save takes a snapshot. It calls the given function between PrepareSnapshot and SaveSnapshot.
func save(t *testing.T, r *replica, meanwhile func()) []byte {
	t.Helper()
	prepared, err := r.machine.PrepareSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	meanwhile()
	var snapshot bytes.Buffer
	if err := r.machine.SaveSnapshot(prepared, &snapshot, nil); err != nil {
		t.Fatal(err)
	}
	return snapshot.Bytes()
}

func compareResults(t *testing.T, got, want *raftlogv1.Results) {
	t.Helper()
	g, _ := got.MarshalVT()
	w, _ := want.MarshalVT()
	if !bytes.Equal(g, w) {
		t.Errorf("results %v, want %v", got, want)
	}
}

func TestSnapshotStops(t *testing.T) {
	r := newReplica(t)
	r.initialize()
	stop := make(chan struct{})
	close(stop)
	prepared, err := r.machine.PrepareSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	if err := r.machine.SaveSnapshot(prepared, io.Discard, stop); err == nil {
		t.Error("a stopped snapshot was saved")
	}
	if err := r.machine.SaveSnapshot(prepared, io.Discard, nil); err == nil {
		t.Error("a snapshot was saved twice")
	}
	// A snapshot that is prepared but never saved must not keep the store from closing.
	if _, err := r.machine.PrepareSnapshot(); err != nil {
		t.Fatal(err)
	}
}
