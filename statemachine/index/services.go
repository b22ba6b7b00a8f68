package index

import (
	"context"
	"slices"

	"github.com/skerrydb/skerry/statemachine/internal/turn"
)

// ServiceFunc receives the size of a service in an index shard, and the number of blocks that contain the service. The empty name
// has all blocks, and the bytes that belong to no service: the tenant-wide index dataset and the metadata. So the bytes of all
// names add up to the size of the objects (invariant services-add-up).
type ServiceFunc func(key ShardKey, service string, blocks, bytes uint64)

// serviceCounter adds up the sizes of datasets by the number of their name in a string table.
type serviceCounter struct {
	rows  turn.Counter
	sizes []serviceSize
	// names holds the string table of the current shard, in which service names are looked up. Its memory is reused for the next shard.
	names dictionary
	// left is the number of bytes of the current block's object that have not been counted for a service yet.
	left uint64
}

// serviceSize is the size of one service. The field last is the sequence number of the last block that was counted for it.
type serviceSize struct{ blocks, bytes, last uint64 }

func (c *serviceCounter) reset(strings int) {
	c.sizes = slices.Grow(c.sizes[:0], strings)[:strings]
	clear(c.sizes)
}

// block starts counting a block, given its protobuf fields. All its bytes count for the empty name until its datasets assign them to services.
func (c *serviceCounter) block(fields []byte) {
	c.left = varintField(fields, blockSize)
	c.sizes[0].blocks++
	c.sizes[0].bytes += c.left
}

func (c *serviceCounter) dataset(d dataset) {
	if d.name == 0 {
		return
	}
	bytes, size := min(c.left, varintField(d.other, datasetSize)), &c.sizes[d.name]
	c.left, c.sizes[0].bytes, size.bytes = c.left-bytes, c.sizes[0].bytes-bytes, size.bytes+bytes
	if size.last != c.sizes[0].blocks {
		size.blocks, size.last = size.blocks+1, c.sizes[0].blocks
	}
}

func (c *serviceCounter) report(key ShardKey, names []string, fn ServiceFunc) {
	for name, size := range c.sizes {
		if size.blocks > 0 {
			fn(key, names[name], size.blocks, size.bytes)
		}
	}
}

// shard reports the services of an index shard. It bypasses the cache, so that it does not evict the shards of queries.
func (c *serviceCounter) shard(ctx context.Context, rows *rowCursor, key ShardKey, record Record, fn ServiceFunc) error {
	names := &c.names
	names.strings = append(names.strings[:0], "")
	if _, err := names.extend(rows, Record{Strings: record.Strings}); err != nil {
		return err
	}
	c.reset(len(names.strings))
	for row, stored := rows.cursor.Seek([]byte{tagBlock}); row != nil && row[0] == tagBlock; row, stored = rows.cursor.Next() {
		h, err := readHead(stored)
		if err := c.rows.Step(ctx, contextInterval, err); err != nil {
			return err
		}
		b, err := readBody(h)
		if err != nil {
			return err
		}
		c.block(b.other)
		for len(b.datasets.rest) > 0 {
			d, _, err := b.next(h)
			if err != nil || int(d.name) >= len(c.sizes) {
				return errEntry
			}
			c.dataset(d)
		}
	}
	c.report(key, names.strings, fn)
	return nil
}

// EncodedServices reports the services of a block that is outside the index.
func EncodedServices(key ShardKey, encoded []byte, fn ServiceFunc) error {
	b, c := encodedBlock{}, serviceCounter{}
	if err := b.parse(encoded); err != nil {
		return err
	}
	c.reset(len(b.strings))
	c.block(b.other)
	for _, d := range b.datasets {
		d.name = b.canon(d.name)
		c.dataset(d)
	}
	c.report(key, b.strings, fn)
	return nil
}

// sizes returns the size of a dataset's first section, which holds the profiles, and that of its series and symbols.
func (d dataset) sizes() (profiles, symbols uint64) {
	size := varintField(d.other, datasetSize)
	for r := (fieldReader{reader: reader{rest: d.other}}); r.next(); {
		if offsets := (reader{rest: r.content}); r.tag>>3 == datasetContents {
			if start, end := offsets.uvarint(), offsets.uvarint(); !offsets.failed {
				profiles = min(size, end-start)
			}
		}
	}
	return profiles, size - profiles
}

// varintField returns the value of a field in an encoded protobuf message, or 0 if the field is absent.
func varintField(message []byte, number uint64) uint64 {
	for r := (fieldReader{reader: reader{rest: message}}); r.next(); {
		if r.tag == number<<3 {
			return r.value
		}
	}
	return 0
}
