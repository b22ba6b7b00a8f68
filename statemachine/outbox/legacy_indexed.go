package outbox

import (
	"fmt"

	"github.com/oklog/ulid/v2"
)

// In data formats 1 and 2, a transfer holds only block ids, and the blocks are stored in the index.

// Younger returns those blocks in a tenant's transfers that are unaffected by a deletion with the given cutoff time. The jobs that
// made these blocks already knew of the deletion. So the blocks hold no deleted data, even if their ids are older than the cutoff.
func (w *Writer) Younger(shard uint32, tenant string, until uint64) (map[ulid.ULID]bool, error) {
	p, err := w.progress(shard, tenant)
	if err != nil {
		return nil, err
	}
	younger := map[ulid.ULID]bool{}
	for e, err := range chain(w.rows, shard, tenant, *p) {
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
	p, err := w.progress(shard, tenant)
	if err != nil {
		return err
	}
	var changed []Entry
	var blocks, bytes uint64
	for e, err := range chain(w.rows, shard, tenant, *p) {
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
		blocks += uint64(len(e.GetBlocks()) - len(left))
		e.Blocks = left
		if len(left) == 0 {
			bytes += e.GetBytes()
			e.Bytes = 0
		}
		changed = append(changed, e)
	}
	if len(changed) == 0 {
		return nil
	}
	for _, e := range changed {
		if err := w.put(entryKey(shard, tenant, e.Number), e.Transfer); err != nil {
			return err
		}
	}
	stream, err := w.stream(shard)
	if err != nil {
		return err
	}
	stream.Blocks -= blocks
	stream.Bytes -= bytes
	return nil
}
