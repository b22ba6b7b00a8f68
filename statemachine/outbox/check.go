package outbox

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/ordered"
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
	c := &checker{rows: tx.Bucket(rowsName), waiting: maps.Clone(waiting), report: report, sums: map[uint32]Stream{}, ends: map[chainID]link{}}
	c.lists, c.listed = map[uint32]*jobList{}, map[bundleID]bool{}
	if c.rows != nil {
		for _, step := range []struct {
			tag byte
			fn  func(k, stored []byte) error
		}{
			{tagJobs, c.jobList}, {tagBundle, c.bundle},
			{tagEntry, c.entry}, {tagOrder, c.order}, {tagStream, c.stream}, {tagTenant, c.tenant}, {tagOwner, c.owner},
		} {
			for k, stored := range viewOf(c.rows).scan([]byte{step.tag}) {
				if err := ctx.Err(); err != nil {
					return err
				}
				if err := step.fn(k, stored); err != nil {
					report(err)
				}
			}
		}
	}
	c.left()
	return ctx.Err()
}

type chainID struct {
	stream uint32
	tenant string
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
	ends map[chainID]link
	// c.lists holds the job lists of the streams that use bundles. c.listed holds the bundles that are named in these job lists but
	// that the check has not seen yet.
	lists  map[uint32]*jobList
	listed map[bundleID]bool
}

func (c *checker) fault(invariant, format string, args ...any) {
	c.report(fmt.Errorf("outbox: %s: %w", invariant, fmt.Errorf(format, args...)))
}

func (c *checker) entry(k, stored []byte) error {
	shard, rest, err := shardOf(k)
	if err != nil {
		return err
	}
	tenant, number, ok := ordered.Cut(rest)
	if !ok || len(number) != 8 {
		return fmt.Errorf("%w: entry %x", errRow, k)
	}
	transfer, err := decodeTransfer(stored)
	if err != nil {
		return err
	}
	x := binary.BigEndian.Uint64(number)
	if !c.has(orderKey(shard, x, tenant)) {
		c.fault("order", "transfer %d of stream %d to tenant %q has no order row", x, shard, tenant)
	}
	if c.lists[shard] != nil {
		c.fault("bundles", "transfer %d of stream %d to tenant %q is not in a bundle, although the stream uses bundles", x, shard, tenant)
	}
	return c.transfer(shard, tenant, x, transfer)
}

func (c *checker) jobList(k, stored []byte) error {
	shard, _, err := shardOf(k)
	if err != nil {
		return err
	}
	list, err := decodeJobList(stored)
	if err != nil {
		return err
	}
	c.lists[shard] = list
	for _, job := range list.jobs {
		for part := range uint8(parts) {
			if list.has(job.number, part) {
				c.listed[bundleID{job.number, shard, part}] = true
			}
		}
	}
	return nil
}

func (c *checker) bundle(k, stored []byte) error {
	id, err := decodeBundleID(k)
	if err != nil {
		return err
	}
	if !c.listed[id] {
		c.fault("bundles", "bundle %d of job %d of stream %d is not in the job list", id.part, id.number, id.shard)
	}
	delete(c.listed, id)
	b, err := decodeBundle(id, stored)
	if err != nil {
		return err
	}
	for i, t := range b.transfers {
		if partOf(t.tenant) != id.part || i > 0 && b.transfers[i-1].tenant >= t.tenant {
			c.fault("bundles", "transfer %d of stream %d to tenant %q is in the wrong bundle, or out of order", id.number, id.shard, t.tenant)
		}
		transfer, err := decodeTransfer(t.encoded)
		if err == nil {
			err = c.transfer(id.shard, t.tenant, id.number, transfer)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// transfer checks the next transfer of a chain.
func (c *checker) transfer(shard uint32, tenant string, x uint64, transfer *raftlogv1.Transfer) error {
	id := chainID{shard, tenant}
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
	for _, block := range transfer.GetBlocks() {
		of := Block{shard, tenant, block}
		if !c.waiting[of] {
			c.fault("blocks", "block %s of transfer %d of stream %d to tenant %q is missing from the index, or is in two transfers", block, x, shard, tenant)
		}
		delete(c.waiting, of)
	}
	return nil
}

// packed checks a packed transfer's ids, size and time range against its blocks.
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

// has reports whether a row exists, even if its value is empty.
func (c *checker) has(key []byte) bool {
	k, _ := c.rows.Cursor().Seek(key)
	return string(k) == string(key)
}

func (c *checker) order(k, _ []byte) error {
	at, err := decodeOrder(k)
	if err == nil && !c.has(entryKey(at.Stream, at.Tenant, at.Number)) {
		c.fault("order", "transfer %d of stream %d to tenant %q has an order row, but does not exist", at.Number, at.Stream, at.Tenant)
	}
	return err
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

func (c *checker) tenant(k, stored []byte) error {
	shard, rest, err := shardOf(k)
	if err != nil {
		return err
	}
	id := chainID{shard, string(rest)}
	p, err := decodeProgress(stored)
	if err != nil {
		return err
	}
	end, waits := c.ends[id]
	delete(c.ends, id)
	if !waits {
		end = link{p.Finished, p.Finished}
	}
	if end != (link{p.Finished, p.Issued}) {
		c.fault("chain", "the transfers of stream %d to tenant %q are finished up to %d and issued up to %d, but the waiting transfers run from %d to %d",
			shard, id.tenant, p.Finished, p.Issued, end.from, end.to)
	}
	if got := c.rows.Get(append(ownerKey(id.tenant), k[1:streamSize]...)); string(got) != string(stored) {
		c.fault("tenants", "the two progress rows of stream %d to tenant %q differ: %x and %x", shard, id.tenant, stored, got)
	}
	return nil
}

func (c *checker) owner(k, stored []byte) error {
	tenant, stream, ok := ordered.Cut(k[1:])
	if !ok || len(stream) != streamSize-1 {
		return fmt.Errorf("%w: tenant %x", errRow, k)
	}
	key := append(append([]byte{tagTenant}, stream...), tenant...)
	if len(stored) == bundledPairBytes {
		id, issued := chainID{binary.BigEndian.Uint32(stream[8:]), tenant}, binary.BigEndian.Uint64(stored)
		end, waits := c.ends[id]
		delete(c.ends, id)
		if waits && end.to != issued {
			c.fault("chain", "stream %d has issued transfers to tenant %q up to number %d, but the last waiting transfer is %d",
				id.stream, tenant, issued, end.to)
		}
		if c.lists[id.stream] == nil {
			return errNoJobList(id.stream)
		}
		stored = nil // the bundled layout has no second row for a stream and tenant
	}
	if got := c.rows.Get(key); string(got) != string(stored) {
		c.fault("tenants", "the two progress rows of tenant %q differ: %x and %x", tenant, stored, got)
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
			id.stream, id.tenant, end.from, end.to))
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
