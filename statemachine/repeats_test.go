package statemachine_test

import (
	"fmt"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

const (
	taken   = raftlogv1.Result_STATUS_OK
	leftOut = raftlogv1.Result_STATUS_ALREADY
)

// passTo advances log time, and applies a compaction decision at that time.
func (r *replica) passTo(logTime time.Duration) {
	r.t.Helper()
	r.applyEntry(&raftlogv1.Entry{ProposedAt: uint64(logTime), Commands: []*raftlogv1.Command{{Kind: raftlogv1.Kind_KIND_MARK}}})
	r.decide(&raftlogv1.CompactionDecision{}, raftlogv1.Result_STATUS_OK)
}

// compactAndDelete compacts a block and then completes the deletion of its object, so that its tombstone is gone.
func (r *replica) compactAndDelete(source, result *metastorev1.BlockMeta) {
	r.t.Helper()
	r.completeJob(r.startJob([]*metastorev1.BlockMeta{source}), []*metastorev1.BlockMeta{result})
	_, token := r.leadership()
	job := &raftlogv1.CompactionJob{Name: "cleanup", Shard: source.Shard, Tombstones: []string{r.tombstones()[source.Id].GetName()}}
	r.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
	lease := &raftlogv1.JobLease{Job: &raftlogv1.JobRef{Name: job.Name, Revision: r.applied}, Token: token + 1}
	r.decide(&raftlogv1.CompactionDecision{Assign: []*raftlogv1.JobLease{lease}}, raftlogv1.Result_STATUS_OK)
	r.completeJob(&raftlogv1.JobCompletion{Job: &raftlogv1.JobRef{Name: job.Name}, Token: token + 1}, nil)
	if r.tombstones()[source.Id] != nil {
		r.t.Fatal("the tombstone is still held")
	}
}

// repeats returns the log of a group that records replaced blocks and later expires the records.
func repeats(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	r, m := claimed(t, formats...), newTables()
	segment, imported := m.fresh("", 0), m.fresh("acme", 1)
	for _, source := range []*metastorev1.BlockMeta{segment, imported} {
		wantStatus(t, r.apply(addCommand(source)), taken)
		r.passTo(time.Hour)
		result := m.fresh("acme", source.CompactionLevel+1)
		r.compactAndDelete(source, result)
	}
	restored := r.restored()
	restored.formats = r.formats
	for _, group := range []*replica{r, restored} {
		group.passTo(25 * time.Hour)
		group.close()
		group.open()
		wantStatus(t, group.apply(addCommand(segment)), leftOut)
		wantStatus(t, group.apply(addCommand(imported)), leftOut)
		group.read(func(tx *kv.Tx) error {
			return statemachine.Check(t.Context(), tx, func(fault error) { t.Error(fault) })
		})
	}
	r.passTo(27 * time.Hour)
	want(t, rememberedRows(r), 0)
	wantStatus(t, r.apply(addCommand(segment)), taken)
	return r.recorded
}

func rememberedRows(r *replica) (rows int) {
	items, _ := r.saved()
	for _, item := range items {
		if item.GetReplaced() != nil {
			rows++
		}
	}
	return rows
}

func TestRepeatedAddsOutliveTombstones(t *testing.T) {
	repeats(t)
	repeats(t, clusterv1.EighthFormat)
}

// Compaction does not record the blocks that it replaces in two cases: if the decision has a data format before 8, or if the blocks
// belong to a tenant to which no client has added blocks.
func TestWhatIsNotRemembered(t *testing.T) {
	for format, tenant := range map[uint32]string{clusterv1.SeventhFormat: "", clusterv1.MaxFormat: "acme"} {
		t.Run(fmt.Sprint(format), func(t *testing.T) {
			r, m := claimed(t, clusterv1.SeventhFormat), newTables()
			source, result := m.fresh(tenant, 1), m.fresh("acme", 2)
			wantStatus(t, r.apply(addCommand(source)), taken)
			r.formats = []uint32{format} // the add came before format 8, so it is not recorded
			r.compactAndDelete(source, result)
			want(t, rememberedRows(r), 0)
		})
	}
}

// A block can be added again after a rebuild has dropped it with FORGET_BLOCKS, or after retention has removed it. Only a compacted
// block cannot be added again.
func TestForgottenBlocksComeBack(t *testing.T) {
	r, m := claimed(t), newTables()
	forgotten, source, result := m.fresh("", 0), m.fresh("", 0), m.fresh("acme", 1)
	wantStatus(t, r.apply(addCommand(forgotten)), taken)
	wantStatus(t, r.apply(addCommand(source)), taken)
	r.compactAndDelete(source, result)
	forget := command(raftlogv1.Kind_KIND_FORGET_BLOCKS, &raftlogv1.RemoveBlocks{Shard: forgotten.Shard, Blocks: []string{forgotten.Id}})
	forget.Range = pointRef("", forgotten.Shard)
	wantStatus(t, r.apply(forget), raftlogv1.Result_STATUS_OK)
	wantStatus(t, r.apply(addCommand(forgotten)), taken)
}

// After a restore, the cluster catches up with the bucket: it adds the blocks that were compacted from segments, and then marks
// those segments as replaced. The segments cannot be added again, whether or not they were in the backup.
func TestForgottenReplacedBlocksStayOut(t *testing.T) {
	r, m := claimed(t), newTables()
	indexed, younger := m.fresh("", 0), m.fresh("", 0)
	wantStatus(t, r.apply(addCommand(indexed)), taken)
	for _, segment := range []*metastorev1.BlockMeta{indexed, younger} {
		forget := command(raftlogv1.Kind_KIND_FORGET_REPLACED_BLOCKS, &raftlogv1.RemoveBlocks{Shard: segment.Shard, Blocks: []string{segment.Id}})
		forget.Range = pointRef("", segment.Shard)
		wantStatus(t, r.apply(forget), raftlogv1.Result_STATUS_OK)
		wantStatus(t, r.apply(addCommand(segment)), leftOut)
	}
	want(t, r.status().Blocks, 0)
}

// A rebuild of the index can add a block before the transfer with that block arrives. If the block is compacted in between, the
// transfer must not bring it back.
func TestTransfersLeaveReplacedBlocksOut(t *testing.T) {
	r := claimed(t)
	source, result := inPartition(10, 1, "acme", 1), inPartition(10, 2, "acme", 2)
	wantStatus(t, r.apply(addCommand(source)), taken)
	r.compactAndDelete(source, result)
	want(t, r.accept(transferOf(1, source)), "[1]")
	want(t, found(t, r, "acme"), []string{result.Id})
}

// Records of replaced blocks move with their range, including those written during the copy, and expire in the target group.
func TestReplacedBlocksMove(t *testing.T) {
	e := newExchange(t, 1, layouts["two groups"])
	source, target, m := e.groups[0], e.groups[1], &mover{}
	t.Cleanup(func() { m.end(e) })
	var segments []*metastorev1.BlockMeta
	compact := func() {
		e.add(1)
		segments = append(segments, e.segments[1][len(segments)])
		source.compactAndDelete(segments[len(segments)-1], e.block("", 1, 1, e.clock))
	}
	compact()
	for _, row := range source.status().Ranges {
		if row.Keyspace == streams {
			m.start(e, source, target, row)
		}
	}
	for !m.whole {
		m.sendWhole(e)
	}
	compact()
	m.finish(e)
	repeat := func(status raftlogv1.Result_Status) {
		t.Helper()
		for _, segment := range segments {
			c := addCommand(segment)
			_, c.Range = e.owner(streams, clusterv1.StreamPoint(1))
			wantStatus(t, target.apply(c), status)
		}
	}
	repeat(leftOut)
	source.read(func(tx *kv.Tx) error {
		for _, table := range []string{"replaced", "replaced-order"} {
			if key, _ := tx.Bucket([]byte(table)).Cursor().First(); key != nil {
				t.Errorf("row %x of %s is left in the source", key, table)
			}
		}
		return nil
	})
	target.passTo(time.Duration(target.status().LogTime) + 26*time.Hour)
	repeat(taken)
}
