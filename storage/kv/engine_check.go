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
	if e.pebble == nil {
		return nil
	}
	levels, err := e.pebble.SSTables()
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
			if err := e.checkTable(ctx, path, options.MakeReaderOptions()); err != nil {
				report(fmt.Errorf("the file %s is damaged: %w", path, err))
			}
		}
	}
	return nil
}

func (e *Engine) checkTable(ctx context.Context, path string, options sstable.ReaderOptions) error {
	file, err := e.fs.Open(path)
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
