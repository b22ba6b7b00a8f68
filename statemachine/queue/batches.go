package queue

import (
	"slices"

	"github.com/oklog/ulid/v2"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
)

// Waits reports whether a block is waiting for a job, either in the queue or in a batch that a failed job returned.
func (w *Writer) Waits(key Key, id ulid.ULID) (bool, error) {
	if w.Has(key, id) {
		return true, nil
	}
	text, first := id.String(), row(key.prefix(), tagReturned, nil)
	cursor := w.blocks().Cursor()
	for k, _ := cursor.Seek(first); len(k) == len(first)+len(id) && string(k[:len(first)]) == string(first); k, _ = cursor.Next() {
		batch, err := w.Batch(key, ulid.ULID(k[len(first):]))
		if err != nil || slices.Contains(batch.GetBlocks(), text) {
			return err == nil, err
		}
	}
	return false, nil
}

// Return stores a batch of sorted blocks that a failed job has returned. If a stored batch starts with the same block, the two
// are merged. That can happen if the block was added a second time.
func (w *Writer) Return(key Key, ids []ulid.ULID, batch *raftlogv1.BlockBatch) error {
	other, err := w.Batch(key, ids[0])
	if err != nil {
		return err
	}
	if other != nil {
		if err := w.TakeBatch(key, ids[0]); err != nil {
			return err
		}
		batch = &raftlogv1.BlockBatch{
			Blocks:   slices.Compact(slices.Sorted(slices.Values(slices.Concat(batch.GetBlocks(), other.GetBlocks())))),
			Attempts: max(batch.GetAttempts(), other.GetAttempts()), NotBefore: max(batch.GetNotBefore(), other.GetNotBefore()),
		}
	}
	if err := buckets.PutMessage(w.blocks(), row(key.prefix(), tagReturned, ids[0][:]), batch); err != nil {
		return err
	}
	if err := w.count(key.Level, 0, len(batch.GetBlocks())); err != nil {
		return err
	}
	return w.returned().Put(key.returnedKey(batch.GetNotBefore(), ids[0]), nil)
}

// Batch returns the batch that starts with the given block, or nil if there is none.
func (w *Writer) Batch(key Key, first ulid.ULID) (*raftlogv1.BlockBatch, error) {
	stored := w.blocks().Get(row(key.prefix(), tagReturned, first[:]))
	if stored == nil {
		return nil, nil
	}
	batch := &raftlogv1.BlockBatch{}
	return batch, batch.UnmarshalVT(stored)
}

// TakeBatch removes the batch that starts with the given block.
func (w *Writer) TakeBatch(key Key, first ulid.ULID) error {
	batch, err := w.Batch(key, first)
	if batch == nil || err != nil {
		return err
	}
	if err := w.blocks().Delete(row(key.prefix(), tagReturned, first[:])); err != nil {
		return err
	}
	if err := w.count(key.Level, 0, -len(batch.GetBlocks())); err != nil {
		return err
	}
	return w.returned().Delete(key.returnedKey(batch.GetNotBefore(), first))
}

func (w *Writer) forgetReturned(key Key, gone func(ulid.ULID) bool) error {
	first := row(key.prefix(), tagReturned, nil)
	var firsts []ulid.ULID
	cursor := w.blocks().Cursor()
	for k, _ := cursor.Seek(first); len(k) == len(first)+16 && string(k[:len(first)]) == string(first); k, _ = cursor.Next() {
		firsts = append(firsts, ulid.ULID(k[len(first):]))
	}
	for _, id := range firsts {
		batch, err := w.Batch(key, id)
		if err != nil {
			return err
		}
		var ids []ulid.ULID
		var left []string
		for _, text := range batch.GetBlocks() {
			member, err := ulid.ParseStrict(text)
			if err != nil {
				return err
			}
			if !gone(member) {
				ids, left = append(ids, member), append(left, text)
			}
		}
		if len(left) == len(batch.GetBlocks()) {
			continue
		}
		if err := w.TakeBatch(key, id); err != nil {
			return err
		}
		if len(left) == 0 {
			continue
		}
		batch.Blocks = left
		if err := w.Return(key, ids, batch); err != nil {
			return err
		}
	}
	return nil
}
