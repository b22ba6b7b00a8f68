package outbox

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// Block identifies a block in the outbox.
type Block struct {
	Stream     uint32
	Tenant, ID string
}

// Check verifies that the outbox is consistent, and that it matches the index. The caller passes in the set of outbox blocks that
// it has found in the index. Check calls report for each inconsistency, and returns an error only if the context ends.
//
// Each report names the broken invariant:
//
//   - order: each transfer has an order row, and each order row has a transfer.
//   - chain: the transfers of a stream and tenant lead from the finished number to the issued number without a gap.
//   - tenants: both rows of a stream and tenant have the same value.
//   - sums: a stream's totals match its waiting transfers.
//   - blocks: each block of a transfer is packed or indexed, and each indexed outbox block is in exactly one transfer.
//   - bundles: a job list names exactly the bundles of its stream.
func Check(ctx context.Context, tx *kv.Tx, waiting map[Block]bool, report func(fault error)) error {
	c := &checker{rows: tx.Bucket(rowsName), waiting: maps.Clone(waiting), report: report, sums: map[uint32]Stream{}, ends: map[pair]link{}}
	c.lists, c.listed = map[uint32]*jobList{}, map[bundleID]bool{}
	for _, kind := range rowKinds {
		for k, stored := range viewOf(c.rows).scan([]byte{kind.tag}) {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := kind.check(c, k, stored); err != nil {
				report(err)
			}
		}
	}
	c.left()
	return ctx.Err()
}

// link holds two sequence numbers of a chain of transfers: the one before its first transfer, and that of the last transfer seen so far.
type link struct{ from, to uint64 }

type checker struct {
	rows    *kv.Bucket
	waiting map[Block]bool
	report  func(error)
	// These maps summarise the transfers seen so far: c.sums by stream, and c.ends by stream and tenant. Each summary is kept until
	// it is checked against the stored row of that stream, or of that stream and tenant.
	sums map[uint32]Stream
	ends map[pair]link
	// c.lists holds the job lists of the streams that use bundles. c.listed holds the bundles that are named in these job lists but
	// that the check has not seen yet.
	lists  map[uint32]*jobList
	listed map[bundleID]bool
}

func (c *checker) fault(invariant, format string, args ...any) {
	c.report(fmt.Errorf("outbox: %s: %w", invariant, fmt.Errorf(format, args...)))
}

// transfer checks the next transfer of a chain.
func (c *checker) transfer(shard uint32, tenant string, x uint64, transfer *raftlogv1.Transfer) error {
	id := pair{shard, tenant}
	end, begun := c.ends[id]
	if begun && end.to != transfer.GetPrevious() {
		c.fault("chain", "transfer %d of stream %d to tenant %q follows transfer %d, but names %d as its predecessor",
			x, shard, tenant, end.to, transfer.GetPrevious())
	}
	if !begun {
		end.from = transfer.GetPrevious()
	}
	end.to = x
	c.ends[id] = end
	sum := c.sums[shard]
	sum.Transfers++
	sum.Blocks += uint64(len(transfer.GetBlocks()))
	sum.Bytes += transfer.GetBytes()
	sum.Last = max(sum.Last, x)
	c.sums[shard] = sum
	if len(transfer.GetPacked()) > 0 {
		return c.packed(shard, tenant, x, transfer)
	}
	c.indexed(shard, tenant, x, transfer)
	return nil
}

// packed checks the ids, size and time range that a transfer records against the blocks that it contains.
func (c *checker) packed(shard uint32, tenant string, x uint64, transfer *raftlogv1.Transfer) error {
	blocks, err := Unpack(transfer)
	if err != nil {
		return err
	}
	again := &raftlogv1.Transfer{}
	for _, block := range blocks {
		if block.TenantName() != tenant || block.GetShard() != shard {
			c.fault("blocks", "block %s of tenant %q, shard %d does not belong in transfer %d of stream %d to tenant %q",
				block.GetId(), block.TenantName(), block.GetShard(), x, shard, tenant)
		}
		if err := Pack(again, block); err != nil {
			return err
		}
	}
	if !slices.Equal(again.Blocks, transfer.GetBlocks()) || again.Bytes != transfer.GetBytes() ||
		again.MinTime != transfer.GetMinTime() || again.MaxTime != transfer.GetMaxTime() {
		c.fault("blocks", "the block ids, size or time range of transfer %d of stream %d to tenant %q do not match its packed blocks", x, shard, tenant)
	}
	return nil
}

func (c *checker) stream(k, stored []byte) error {
	shard, rest, err := shardOf(k)
	if err != nil || len(rest) > 0 {
		return fmt.Errorf("%w: stream %x", errRow, k)
	}
	s, err := decodeStream(stored)
	if err != nil {
		return err
	}
	seen := c.sums[shard]
	delete(c.sums, shard)
	if s.Transfers != seen.Transfers || s.Blocks != seen.Blocks || s.Bytes != seen.Bytes || s.Last < seen.Last || s.Incarnation == 0 {
		c.fault("sums", "stream %d has the totals %+v, but its transfers add up to %+v", shard, s, seen)
	}
	return nil
}

// left reports the streams, chains, bundles and blocks for which no matching row was found.
func (c *checker) left() {
	for _, stream := range slices.Sorted(maps.Keys(c.sums)) {
		c.fault("sums", "stream %d has no totals row, but has %d transfers", stream, c.sums[stream].Transfers)
	}
	var faults []string
	for id, end := range c.ends {
		faults = append(faults, fmt.Sprintf("chain: stream %d to tenant %q has no progress row, but has waiting transfers from %d to %d",
			id.shard, id.tenant, end.from, end.to))
	}
	for id := range c.listed {
		faults = append(faults, fmt.Sprintf("bundles: bundle %d of job %d of stream %d is listed, but missing", id.part, id.number, id.shard))
	}
	for block := range c.waiting {
		faults = append(faults, fmt.Sprintf("blocks: block %s of tenant %q is in the outbox of stream %d, but in no transfer", block.ID, block.Tenant, block.Stream))
	}
	slices.Sort(faults)
	for _, fault := range faults {
		c.report(fmt.Errorf("outbox: %s", fault))
	}
}

// Describe returns readable forms of a row's key and value.
func Describe(key, stored []byte) (keyText, valueText string, err error) {
	for _, kind := range rowKinds {
		if len(key) > 0 && key[0] == kind.tag {
			return kind.describe(key, stored)
		}
	}
	return "", "", errRow
}

func describeStream(key, stored []byte) (keyText, valueText string, err error) {
	shard, _, keyErr := shardOf(key)
	s, err := decodeStream(stored)
	return fmt.Sprintf("stream %d", shard), fmt.Sprintf("incarnation %d, last transfer %d, %d transfers waiting with %d blocks of %d bytes",
		s.Incarnation, s.Last, s.Transfers, s.Blocks, s.Bytes), cmp.Or(keyErr, err)
}

func describeTransfer(stored []byte) (string, error) {
	transfer, err := decodeTransfer(stored)
	if err != nil || len(transfer.GetPacked()) == 0 {
		return fmt.Sprint(transfer), err
	}
	blocks, err := Unpack(transfer)
	transfer.Packed = nil
	return fmt.Sprint(transfer, " ", blocks), err
}
