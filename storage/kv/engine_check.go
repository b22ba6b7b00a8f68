package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/sstable"
)

// CheckFiles verifies every checksum in the store's tables, and reports each corrupt file. Reading all rows is not enough:
// reads skip a block that holds only overwritten rows, but a compaction must read that block and would fail forever. The
// engine should be read-only, so that no table is deleted during the check.
func (e *Engine) CheckFiles(ctx context.Context, report func(error)) error {
	store, isPebble := e.store.(*pebbleStore)
	if !isPebble {
		return nil
	}
	levels, err := store.pebble.SSTables()
	if err != nil {
		return err
	}
	options := pebbleOptions(e.opts, e.fs.FS, e.events)
	options.EnsureDefaults()
	for _, tables := range levels {
		for _, table := range tables {
			if err := ctx.Err(); err != nil {
				return err
			}
			path := e.fs.PathJoin(e.dir.join(dirData), table.BackingSSTNum.String()+".sst")
			if err := store.checkTable(ctx, path, options.MakeReaderOptions()); err != nil {
				report(fmt.Errorf("the file %s is corrupt: %w", path, err))
			}
		}
	}
	return nil
}

func (s *pebbleStore) checkTable(ctx context.Context, path string, options sstable.ReaderOptions) error {
	file, err := s.fs.Open(path)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	reader, err := sstable.NewReader(ctx, readable, options)
	if err != nil {
		return errors.Join(err, readable.Close())
	}
	return errors.Join(reader.ValidateBlockChecksums(), reader.Close())
}
