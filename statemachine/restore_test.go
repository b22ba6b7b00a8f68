package statemachine_test

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

func (r *replica) read(fn func(*kv.Tx) error) {
	r.t.Helper()
	db, err := r.engine.DB(group)
	if err == nil {
		err = db.View(fn)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// owned returns the spans of the replica's ranges.
func (r *replica) owned() (spans []*clusterv1.RangeRef) {
	for _, row := range r.status().Ranges {
		spans = append(spans, refOf(row))
	}
	return spans
}

// saved returns the items of a backup of the replica.
func (r *replica) saved() (items []*raftlogv1.Saved, end *raftlogv1.RestoreEnd) {
	r.t.Helper()
	r.read(func(tx *kv.Tx) error {
		state, _ := statemachine.Pin(tx)
		described, err := state.Describe()
		end = &raftlogv1.RestoreEnd{Ranges: described.GetRanges(), Marks: described.GetMarks()}
		for _, section := range slices.Concat(state.Marks(r.owned()), state.Data(r.owned())) {
			for item, err := range section.Items {
				if err != nil {
					return err
				}
				items, end.Blocks = append(items, proto.CloneOf(item)), end.Blocks+item.Blocks()
			}
		}
		return err
	})
	return items, end
}

func restoreCommand(position int, items []*raftlogv1.Saved, end *raftlogv1.RestoreEnd) *raftlogv1.Command {
	return command(raftlogv1.Kind_KIND_RESTORE, &raftlogv1.RestoreStep{BackupId: "one", Position: uint64(position), Items: items, End: end})
}

func emptyGroup(t *testing.T, id uint64) *replica {
	r := newReplica(t)
	r.apply(command(raftlogv1.Kind_KIND_INIT_GROUP, &raftlogv1.InitGroup{ClusterId: "new", GroupId: id}))
	return r
}

// restored restores a backup of the replica into a new group. It deliberately sends some restore steps twice or too early.
func (r *replica) restored() *replica {
	items, end := r.saved()
	target := emptyGroup(r.t, r.status().GroupID)
	for at := 0; at < len(items); at += 17 {
		some := items[at:min(at+17, len(items))]
		wantStatus(r.t, target.apply(restoreCommand(at+1, some[:1], nil)), raftlogv1.Result_STATUS_ALREADY)
		wantStatus(r.t, target.apply(restoreCommand(at, some, nil)), raftlogv1.Result_STATUS_OK)
		wantStatus(r.t, target.apply(restoreCommand(at, some[:1], nil)), raftlogv1.Result_STATUS_ALREADY)
	}
	wantStatus(r.t, target.apply(restoreCommand(len(items), nil, end)), raftlogv1.Result_STATUS_OK)
	return target
}

// meaning describes the replica's logical state as text: query results, blocks to compact, and objects to delete.
func (r *replica) meaning() (lines []string) {
	ctx, present := r.t.Context(), map[string]bool{}
	tenants := r.lookup(statemachine.ListTenants{Context: ctx, Ranges: r.owned()}).([]string)
	for _, tenant := range tenants {
		q := statemachine.QueryBlocks{Context: ctx, Ranges: r.owned(), Tenants: []string{tenant}, End: 1 << 60}
		for _, b := range r.lookup(q).(*nodev1.QueryBlocksResponse).GetBlocks() {
			b.Transfer = min(b.Transfer, 1) // transfer numbers start over after a restore
			lines, present[b.GetId()] = append(lines, fmt.Sprint(tenant, b)), true
		}
	}
	items, _ := r.saved()
	for _, item := range items {
		for _, id := range item.GetQueue().GetBlocks() {
			if present[id] {
				lines = append(lines, "waits "+id)
			}
		}
		if t := item.GetTombstone(); t != nil || item.GetDeletedUntil() > 0 {
			lines = append(lines, fmt.Sprint(item.GetTenant(), item.GetDeletedUntil(), slices.Sorted(slices.Values(t.GetBlocks())), t.GetPartition()))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(lines)))
}

// A backup restores correctly from any state, including in the middle of jobs, transfers, deletions and moves.
func TestGroupsAreRestored(t *testing.T) {
	slowtest.Skip(t)
	kinds := map[string]bool{}
	eachLog(t, func(t *testing.T, log []*raftlogv1.Entry) {
		source := newReplica(t)
		for step := len(log)/8 + 1; int(source.applied)+step <= len(log); {
			source.update(log, step)
			if _, sealed := source.machine.Lookup(statemachine.ListTenants{Context: t.Context(), Ranges: source.owned()}); sealed != nil {
				continue
			}
			target := source.restored()
			if diff := cmp.Diff(source.meaning(), target.meaning()); diff != "" {
				t.Fatalf("after entry %d: %s", source.applied, diff)
			}
			target.read(func(tx *kv.Tx) error {
				return statemachine.Check(t.Context(), tx, func(fault error) { t.Error(fault) })
			})
			items, _ := target.saved()
			for _, item := range items {
				kinds[fmt.Sprintf("%T", item.GetItem())] = true
			}
		}
	})
	if len(kinds) != 8 {
		t.Errorf("only %v were restored", kinds)
	}
}

// This tests the invariant backups-miss-no-change, after each entry of logs with all kinds of commands.
func TestSectionsWithEqualStampsAreEqual(t *testing.T) {
	slowtest.Skip(t)
	type version struct {
		partition uint64
		stamp     kv.Stamp
	}
	reused := 0
	test := func(t *testing.T, log []*raftlogv1.Entry) {
		r, contents := newReplica(t), map[version][]byte{}
		compare := func(tx *kv.Tx) error {
			state, err := statemachine.Pin(tx)
			for _, section := range state.Data(wholeSpans()) {
				if section.Stamp == (kv.Stamp{}) {
					continue
				}
				table := &raftlogv1.SavedTable{}
				for item, err := range section.Items {
					if err != nil {
						return err
					}
					table.Items = append(table.Items, item)
				}
				content, _ := table.MarshalVT()
				at := version{section.Partition, section.Stamp}
				if known, found := contents[at]; found && !bytes.Equal(known, content) {
					return fmt.Errorf("entry %d has changed partition %d, but not its stamp", r.applied, at.partition)
				} else if found {
					reused++
				}
				contents[at] = content
			}
			return err
		}
		for int(r.applied) < len(log) {
			r.update(log, 1)
			r.read(compare)
		}
	}
	eachLog(t, test)
	t.Run("restore", func(t *testing.T) { test(t, restores(t)) })
	t.Cleanup(func() { want(t, reused > 100, true) })
}

// restores applies valid and invalid restore commands to a group, and returns its log.
func restores(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	log, source := transfers(t, formats...), newReplica(t)
	source.update(log, len(log)/2)
	items, end := source.saved()
	wantStatus(t, source.apply(restoreCommand(0, nil, nil)), raftlogv1.Result_STATUS_CONFLICT)
	r := emptyGroup(t, source.status().GroupID)
	r.formats = formats
	for _, bad := range []*raftlogv1.Saved{
		{},
		{Item: &raftlogv1.Saved_Timeline{Timeline: []byte("x")}},
		{Item: &raftlogv1.Saved_Rows{Rows: &raftlogv1.SavedRows{Keys: [][]byte{{'r'}}, Values: [][]byte{{1}}}}},
		{Item: &raftlogv1.Saved_Rows{Rows: &raftlogv1.SavedRows{Keys: [][]byte{{'b'}}}}},
		{Item: &raftlogv1.Saved_Queue{Queue: &raftlogv1.SavedQueue{Level: 9}}},
		{Item: &raftlogv1.Saved_Tombstone{Tombstone: &raftlogv1.Tombstone{Name: "x", Blocks: []string{"y"}}}},
		{Item: &raftlogv1.Saved_Transfer{Transfer: &raftlogv1.OutgoingTransfer{}}},
		{Item: &raftlogv1.Saved_Mark{Mark: &raftlogv1.SavedMark{}}},
	} {
		bad.Keyspace = streams
		wantStatus(t, r.apply(restoreCommand(0, []*raftlogv1.Saved{items[0], bad}, nil)), raftlogv1.Result_STATUS_INVALID)
	}
	wantStatus(t, r.apply(restoreCommand(0, items, nil)), raftlogv1.Result_STATUS_OK)
	resume := command(raftlogv1.Kind_KIND_CONTROL_COMPACTION, &raftlogv1.ControlCompaction{Action: raftlogv1.ControlCompaction_ACTION_RESUME})
	wantStatus(t, r.apply(resume), raftlogv1.Result_STATUS_ROUTE)
	wantStatus(t, r.apply(command(raftlogv1.Kind_KIND_RESTORE, &raftlogv1.RestoreStep{BackupId: "another"})), raftlogv1.Result_STATUS_CONFLICT)
	wantStatus(t, r.apply(restoreCommand(len(items), nil, &raftlogv1.RestoreEnd{Blocks: end.Blocks + 1})), raftlogv1.Result_STATUS_CONFLICT)
	end.Ranges = []*clusterv1.Range{{RangeId: 1, Keyspace: streams, GroupId: r.status().GroupID, Epoch: 1}}
	wantStatus(t, r.apply(restoreCommand(len(items), nil, end)), raftlogv1.Result_STATUS_OK)
	wantStatus(t, r.apply(restoreCommand(len(items), items[:1], nil)), raftlogv1.Result_STATUS_ALREADY)
	wantStatus(t, r.apply(resume), raftlogv1.Result_STATUS_OK)
	block := realBlocks(t)[0]
	forget := command(raftlogv1.Kind_KIND_FORGET_BLOCKS, &raftlogv1.RemoveBlocks{Shard: block.Shard, Blocks: []string{block.Id}})
	forget.Range = pointRef("", block.Shard)
	for _, c := range []*raftlogv1.Command{addCommand(block), forget, addCommand(block), {Kind: raftlogv1.Kind_KIND_MARK}} {
		wantStatus(t, r.apply(c), raftlogv1.Result_STATUS_OK) // FORGET_BLOCKS leaves no tombstone, so the second add succeeds
	}
	return r.recorded
}

func TestRulesOfRestores(t *testing.T) {
	restores(t)
	if !testing.Short() {
		restores(t, inTurn...)
	}
}

func TestYieldingTombstonesAreNotSaved(t *testing.T) {
	for format, saved := range map[uint32]int{clusterv1.FirstFormat: 1, clusterv1.MaxFormat: 0} {
		r := claimed(t, format)
		c := command(raftlogv1.Kind_KIND_IMPORT_TOMBSTONES, &raftlogv1.ImportTombstones{Tombstones: []*raftlogv1.Tombstone{{Name: "of another", Blocks: []string{realBlocks(t)[0].Id}}}})
		c.Range = wholeSpans()[1]
		wantStatus(t, r.apply(c), raftlogv1.Result_STATUS_OK)
		items, _ := r.saved()
		want(t, len(items), saved)
	}
}

// Replicas have the same state at a MARK command, however they batch entries.
func TestDigestsAtAMark(t *testing.T) {
	slowtest.Skip(t)
	mark := []byte(strings.Repeat("m", 16))
	test := func(t *testing.T, log []*raftlogv1.Entry) {
		at := len(log) * 3 / 4
		log = slices.Insert(log, at, &raftlogv1.Entry{Commands: []*raftlogv1.Command{{Kind: raftlogv1.Kind_KIND_MARK, RequestId: mark}}})
		var digests []map[string][]byte
		for _, batch := range []int{1, 7, len(log)} {
			r := newReplica(t)
			r.machine.AwaitMark(mark, func(index uint64, state *kv.Tx) {
				defer state.Rollback()
				want(t, index, uint64(at+1))
				tables, err := statemachine.DigestReadable(state, func(int) error { return nil }, func(error) {})
				digests = append(digests, tables)
				if err != nil || len(tables) < 3 || !maps.EqualFunc(tables, digests[0], bytes.Equal) {
					t.Errorf("in batches of %d: %v: %s", batch, err, cmp.Diff(digests[0], tables))
				}
			})
			for int(r.applied) < len(log) {
				r.update(log, min(batch, len(log)-int(r.applied)))
			}
			want(t, r.status().Applied, uint64(len(log)))
		}
		want(t, len(digests), 3)
	}
	eachLog(t, test)
	t.Run("restore", func(t *testing.T) { test(t, restores(t)) })
}
