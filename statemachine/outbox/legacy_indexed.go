package outbox

import (
	"fmt"

	"github.com/oklog/ulid/v2"
)

// In data formats 1 and 2 a transfer names blocks that wait in the index.

// Younger returns the blocks of a tenant's transfers that hold nothing from before a
// deletion, whatever their ids say: those of jobs that knew of it.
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

// Forget takes blocks that were in the index out of a tenant's transfers. The transfers
// stay: the chain must not break.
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
			continue // its blocks are not in the index: see ForgetPacked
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
		if e.Blocks = left; len(left) == 0 {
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
