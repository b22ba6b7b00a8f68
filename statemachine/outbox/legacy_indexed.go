package outbox

import (
	"context"
	"fmt"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
)

// indexedLayout extends rowLayout to the transfers of data formats 1 and 2. Such a transfer holds only block ids, and the blocks are stored in
// the index (see index.OutboxKey). After an upgrade, a tenant can have both these transfers and packed ones, which contain their blocks.
type indexedLayout struct{ *rowLayout }

func (l indexedLayout) blocks(ctx context.Context, from index.Reader, e Entry) (blocks [][]byte, err error) {
	if len(e.GetPacked()) > 0 {
		return l.rowLayout.blocks(ctx, from, e)
	}
	ids := make([]ulid.ULID, len(e.GetBlocks()))
	for i, text := range e.GetBlocks() {
		if ids[i], err = metastorev1.ParseID(text); err != nil {
			return nil, fmt.Errorf("%w: %w", err, ErrBroken)
		}
	}
	err = from.OutboxEntries(ctx, e.Tenant, e.Stream, ids, func(encoded []byte) error {
		blocks = append(blocks, encoded)
		return nil
	})
	return blocks, err
}

// indexed checks that the index has the blocks of a transfer.
func (c *checker) indexed(shard uint32, tenant string, x uint64, transfer *raftlogv1.Transfer) {
	for _, block := range transfer.GetBlocks() {
		of := Block{shard, tenant, block}
		if !c.waiting[of] {
			c.fault("blocks", "block %s of transfer %d of stream %d to tenant %q is missing from the index, or is in two transfers", block, x, shard, tenant)
		}
		delete(c.waiting, of)
	}
}

// Younger returns those blocks in a tenant's transfers that are unaffected by a deletion with the given cutoff time. The jobs that
// made these blocks already knew of the deletion. So the blocks hold no deleted data, even if their ids are older than the cutoff.
func (w *Writer) Younger(shard uint32, tenant string, until uint64) (map[ulid.ULID]bool, error) {
	younger := map[ulid.ULID]bool{}
	for e, err := range w.single.entries(shard, tenant) {
		if err != nil {
			return nil, err
		}
		if e.GetDeletedUntil() < until {
			continue
		}
		for _, text := range e.GetBlocks() {
			id, err := ulid.ParseStrict(text)
			if err != nil {
				return nil, fmt.Errorf("%w: block %q", errRow, text)
			}
			younger[id] = true
		}
	}
	return younger, nil
}

// Forget removes indexed blocks from a tenant's transfers. Empty transfers are kept, so that the chain has no gaps.
func (w *Writer) Forget(shard uint32, tenant string, gone map[ulid.ULID]bool) error {
	stream, err := w.stream(shard)
	if err != nil {
		return err
	}
	var changed []Entry
	for e, err := range w.single.entries(shard, tenant) {
		if err != nil {
			return err
		}
		if len(e.GetPacked()) > 0 {
			continue // ForgetPacked handles packed transfers
		}
		var left []string
		for _, text := range e.GetBlocks() {
			id, err := ulid.ParseStrict(text)
			if err != nil {
				return fmt.Errorf("%w: block %q", errRow, text)
			}
			if !gone[id] {
				left = append(left, text)
			}
		}
		if len(left) == len(e.GetBlocks()) {
			continue
		}
		stream.Blocks -= uint64(len(e.GetBlocks()) - len(left))
		e.Blocks = left
		if len(left) == 0 {
			stream.Bytes -= e.GetBytes()
			e.Bytes = 0
		}
		changed = append(changed, e)
	}
	for _, e := range changed {
		if err := w.single.put(w, e.Position, e.Transfer); err != nil {
			return err
		}
	}
	return nil
}
