package router

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// fakeTransfers is the transfer state of a fake cluster. As in real groups, each row belongs to the hash space point of a stream or
// tenant, so the row moves with the range that contains that point.
type fakeTransfers struct {
	numbers  map[uint32]uint64 // the number of each stream's last transfer
	issued   map[fakePair]*nodev1.IssuedWatermark
	accepted map[fakePair]*nodev1.AcceptedWatermark
	outbox   map[string]fakeWaiting // by blockKey
}

// fakePair is a stream and a tenant. Transfers are numbered separately for each pair.
type fakePair struct {
	stream uint32
	tenant string
}

type fakeWaiting struct {
	pair     fakePair
	transfer uint64
	block    *metastorev1.BlockMeta
}

func newFakeTransfers() fakeTransfers {
	return fakeTransfers{
		numbers: map[uint32]uint64{}, issued: map[fakePair]*nodev1.IssuedWatermark{},
		accepted: map[fakePair]*nodev1.AcceptedWatermark{}, outbox: map[string]fakeWaiting{},
	}
}

// TransferStatus lists the blocks that wait in outboxes, and counts each block as one transfer.
func (n *fakeNode) TransferStatus(ctx context.Context, in *nodev1.TransferStatusRequest) (*nodev1.TransferStatusResponse, error) {
	if err := n.check(ctx, fanout.WaitingCall.Name, in.GetGroupId(), in); err != nil {
		return nil, err
	}
	c := n.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	answer := &nodev1.TransferStatusResponse{}
	for _, key := range slices.Sorted(maps.Keys(c.transfers.outbox)) {
		pair := c.transfers.outbox[key].pair
		if c.truth.Lookup(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(pair.stream)).GetGroupId() == in.GetGroupId() {
			answer.Transfers++
			answer.Outboxes = append(answer.Outboxes, &nodev1.OutboxInfo{Stream: pair.stream, Tenant: pair.tenant, Transfers: 1, Blocks: 1})
		}
	}
	return answer, nil
}

// issue completes a compaction job of a stream. It removes the segments, puts the resulting tenant blocks into the stream's outbox, and
// returns the number of the new transfer.
func (c *fakeCluster) issue(stream uint32, segments []*metastorev1.BlockMeta, blocks ...*metastorev1.BlockMeta) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, segment := range segments {
		c.remove(segment)
	}
	tr := &c.transfers
	tr.numbers[stream]++
	x := tr.numbers[stream]
	for _, block := range blocks {
		pair := fakePair{stream, block.TenantName()}
		row := tr.issued[pair]
		if row == nil {
			row = &nodev1.IssuedWatermark{Stream: stream, Tenant: pair.tenant, Incarnation: 1}
		}
		row = proto.Clone(row).(*nodev1.IssuedWatermark)
		row.Issued = x
		tr.issued[pair] = row
		tr.outbox[blockKey(block)] = fakeWaiting{pair, x, block}
	}
	return x
}

// oldest returns the number and blocks of the pair's first unaccepted transfer, or 0 if there is none.
func (c *fakeCluster) oldest(pair fakePair) (x uint64, blocks []*metastorev1.BlockMeta) {
	for _, waiting := range c.transfers.outbox {
		if at := waiting.transfer; waiting.pair == pair && at > c.transfers.accepted[pair].GetAccepted() {
			if x == 0 || at < x {
				x, blocks = at, nil
			}
			if at == x {
				blocks = append(blocks, waiting.block)
			}
		}
	}
	return x, blocks
}

// accept makes the tenant's group accept the pair's oldest transfer.
func (c *fakeCluster) accept(pair fakePair) {
	c.mu.Lock()
	defer c.mu.Unlock()
	x, blocks := c.oldest(pair)
	if x == 0 {
		return
	}
	for _, block := range blocks {
		c.blocks[blockKey(block)] = block
	}
	c.order = slices.Sorted(maps.Keys(c.blocks))
	c.transfers.accepted[pair] = &nodev1.AcceptedWatermark{Incarnation: 1, Accepted: x}
}

// finish removes the accepted transfers from the stream's outbox.
func (c *fakeCluster) finish(pair fakePair) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := c.transfers.accepted[pair].GetAccepted()
	if c.transfers.issued[pair] == nil || at == 0 {
		return
	}
	maps.DeleteFunc(c.transfers.outbox, func(_ string, waiting fakeWaiting) bool {
		return waiting.pair == pair && waiting.transfer <= at
	})
	row := proto.Clone(c.transfers.issued[pair]).(*nodev1.IssuedWatermark)
	row.Finished = at
	c.transfers.issued[pair] = row
}

// deliver accepts and finishes the pair's oldest transfer.
func (c *fakeCluster) deliver(pair fakePair) {
	c.accept(pair)
	c.finish(pair)
}

// remove takes a block out of the index. The lock must be held.
func (c *fakeCluster) remove(block *metastorev1.BlockMeta) {
	delete(c.blocks, blockKey(block))
	c.order = slices.Sorted(maps.Keys(c.blocks))
}

func (tr *fakeTransfers) watermarks(tenants []string, refs []*clusterv1.RangeRef) *nodev1.Watermarks {
	marks := &nodev1.Watermarks{}
	for pair, row := range tr.issued {
		if slices.Contains(tenants, pair.tenant) && refer(refs, "", pair.stream) {
			marks.Issued = append(marks.Issued, row)
		}
	}
	for pair, at := range tr.accepted {
		if slices.Contains(tenants, pair.tenant) && refer(refs, pair.tenant, pair.stream) {
			marks.Accepted = append(marks.Accepted, &nodev1.AcceptedWatermark{
				Stream: pair.stream, Tenant: pair.tenant, Incarnation: at.GetIncarnation(), Accepted: at.GetAccepted(),
			})
		}
	}
	slices.SortFunc(marks.Issued, func(a, b *nodev1.IssuedWatermark) int {
		return cmp.Or(cmp.Compare(a.GetStream(), b.GetStream()), cmp.Compare(a.GetTenant(), b.GetTenant()))
	})
	slices.SortFunc(marks.Accepted, func(a, b *nodev1.AcceptedWatermark) int {
		return cmp.Or(cmp.Compare(a.GetStream(), b.GetStream()), cmp.Compare(a.GetTenant(), b.GetTenant()))
	})
	return marks
}

func (tr *fakeTransfers) waiting(tenants []string, refs []*clusterv1.RangeRef) (blocks []*nodev1.EncodedBlock) {
	for _, waiting := range tr.outbox {
		if slices.Contains(tenants, waiting.pair.tenant) && refer(refs, "", waiting.pair.stream) {
			blocks = append(blocks, &nodev1.EncodedBlock{
				Tenant: waiting.pair.tenant, Shard: waiting.pair.stream, Id: waiting.block.GetId(),
				Block: encode(waiting.block), Transfer: waiting.transfer,
			})
		}
	}
	return blocks
}
