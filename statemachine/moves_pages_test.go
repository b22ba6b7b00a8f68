package statemachine_test

import (
	"slices"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

func longQueue() (blocks []*metastorev1.BlockMeta) {
	for n := range uint64(300) {
		blocks = append(blocks, tenantBlock(1, 1, 3*partitionMillis+n))
	}
	blocks[150] = tenantBlock(1, 1, partitionMillis) // Only a page knows of this old block.
	return blocks
}

func TestLongQueueMoves(t *testing.T) {
	movedLongQueue(t, newest...)
	movedLongQueue(t, clusterv1.TwelfthFormat) // This format indexes the queue, so an index shard arrives in parts.
}

// movedLongQueue returns the log of a group that receives a range with a long queue.
func movedLongQueue(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	e := newExchange(t, 1, [][]span{{{tenants, 0, 0}}, {{streams, 0, 0}}}, formats...)
	source, target, blocks := e.groups[0], e.groups[1], longQueue()
	for some := range slices.Chunk(blocks, 10) { // The target owns the stream.
		segment := tenantBlock(1, 0, 3*partitionMillis+target.applied)
		segment.Tenant = 0
		target.finishJob([]*metastorev1.BlockMeta{segment}, some)
		transfer := target.outgoing()[0]
		e.issued["1acme"]++
		accept := &raftlogv1.Entry{ProposedAt: source.applied, Commands: []*raftlogv1.Command{acceptCommand(transfer)}}
		wantStatus(t, source.applyEntry(accept), raftlogv1.Result_STATUS_OK)
		wantStatus(t, target.apply(ackCommand(ackOf(transfer))), raftlogv1.Result_STATUS_OK)
	}
	for _, block := range blocks {
		e.alive[block.Id] = made{tenant: "acme", stream: 1} // The mover checks that these blocks stay visible.
	}
	m := &mover{}
	t.Cleanup(func() { m.end(e) })
	m.start(e, source, target, source.status().Ranges[0])
	for !m.whole {
		rows, span, err := m.state.Whole(m.after, 500) // The parts are small, so that the head arrives before its pages.
		if err != nil {
			t.Fatal(err)
		}
		m.sendRows(e, rows, span)
		m.after = span.To
		m.whole = len(span.To) == 0
		// No scan may fail while pages are missing.
		target.unindexed()
		target.saved()
		target.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			_, err := v.Usage(t.Context(), &nodev1.TenantSizesRequest{}, 100, time.Now())
			return err
		}})
	}
	m.finish(e)
	want(t, source.status().Blocks, 0)
	want(t, target.status().ObjectBytes, 100*len(blocks))
	want(t, target.unindexed() == len(blocks), clusterv1.FeatureLongQueues.In(formats[0]))
	target.read(func(tx *kv.Tx) error {
		return statemachine.Check(t.Context(), tx, func(fault error) { t.Error(fault) })
	})
	return target.recorded
}

// This tests the invariant "seen by retention" for a block in a page.
func TestTombstonesSpareBlocksInPages(t *testing.T) {
	r, blocks := claimed(t), longQueue()
	wantStatus(t, r.apply(addCommand(tenantBlock(1, 3, 2*partitionMillis))), raftlogv1.Result_STATUS_OK)
	r.queueUp(blocks)
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		live, err := v.HasUpTo("acme", 1, partitionMillis/1000)
		want(t, live, true)
		absent, _ := v.Absent("acme", 1, []string{blocks[150].Id})
		want(t, len(absent), 0)
		return err
	}})
	wantStatus(t, r.apply(expireOldest(r, "acme", 1)), raftlogv1.Result_STATUS_OK)
	want(t, r.acmeBlocks(), len(blocks)+1)
	r.check()
}
