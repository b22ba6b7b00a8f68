package metastorev1

import "sync"

// DecodeBlock is like UnmarshalVT into a new block, but makes a tenth of the allocations. It makes one allocation for all datasets,
// one for all lists of the same type, and one for all strings. A reference to any of the strings therefore keeps the whole encoded
// block in memory, so clone any string that outlives the block.
func DecodeBlock(data []byte) (*BlockMeta, error) {
	d := &blockMemory{whole: string(data)}
	return d.decode(data)
}

// EncodedBlock wraps encoded block metadata in a BlockMeta without decoding or copying it. The fields of the result are not set, but
// encoding the result gives the original bytes. Use it to forward a block inside another message.
func EncodedBlock(data []byte) *BlockMeta { return &BlockMeta{unknownFields: data} }

// BlockDecoder decodes blocks into reused memory. A block from Decode is valid only until the next call, but its strings may be kept.
// The decoder retains at most a few MiB between calls, and is not safe for concurrent use.
type BlockDecoder struct {
	memory blockMemory
	// Seal, if set, makes DecodeMore leave the datasets of most level-1 blocks undecoded. Such a block is called sealed. It has been
	// validated, and encoding it gives the complete block, but only its scalar fields and its tenant can be read. Use the method Whole
	// to decode the rest.
	Seal bool
	// These fields track the blocks that DecodeMore has returned, until Release is called.
	borrowed []*blockMemory
	sources  map[*BlockMeta]source
}

// source holds the encoded bytes that a block was decoded from.
type source struct {
	data   []byte
	sealed bool
}

// Decode is like UnmarshalVT. The block is valid until the next call.
func (d *BlockDecoder) Decode(data []byte) (*BlockMeta, error) {
	if len(data) > reusedBytes {
		return new(blockMemory).decode(data)
	}
	return d.memory.decode(data)
}

// DecodeMore is like Decode, but does not invalidate the blocks from earlier DecodeMore calls. They all stay valid until Release.
func (d *BlockDecoder) DecodeMore(data []byte) (block *BlockMeta, err error) {
	var memory *blockMemory
	if len(data) > reusedBytes {
		memory = new(blockMemory)
	} else {
		memory = spareMemory.Get().(*blockMemory)
		d.borrowed = append(d.borrowed, memory)
	}
	if !d.Seal {
		return memory.decode(data)
	}
	block, sealed := &memory.block, memory.seal(data)
	if !sealed {
		block, err = memory.decode(data)
	}
	if d.sources == nil {
		d.sources = map[*BlockMeta]source{}
	}
	d.sources[block] = source{data, sealed}
	return block, err
}

// Encode returns the encoding of an unmodified block. If DecodeMore decoded the block while Seal was set, the result is the original
// data, not a copy.
func (d *BlockDecoder) Encode(block *BlockMeta) ([]byte, error) {
	from, known := d.sources[block]
	if known {
		return from.data, nil
	}
	return block.MarshalVT()
}

// Whole returns the block with all its fields decoded. It returns the given block itself, unless DecodeMore left a part of that block
// undecoded (see Seal).
func (d *BlockDecoder) Whole(block *BlockMeta) (*BlockMeta, error) {
	from := d.sources[block]
	if !from.sealed {
		return block, nil
	}
	return new(blockMemory).decode(from.data)
}

// Release invalidates the blocks from DecodeMore and returns their memory to a shared pool.
func (d *BlockDecoder) Release() {
	for _, memory := range d.borrowed {
		spareMemory.Put(memory)
	}
	d.borrowed = nil
	clear(d.sources)
}

var spareMemory = sync.Pool{New: func() any { return &blockMemory{} }}

// reusedBytes is the encoded size up to which a block is decoded into reused memory.
const reusedBytes = 64 << 10

// blockMemory holds the memory of one decoded block. Decoding takes two passes: the first counts the elements, and the second fills
// slices of the right size.
type blockMemory struct {
	// whole, if set, is a copy of the encoded block. Decoded strings are then substrings of it.
	whole string

	block    BlockMeta
	datasets []Dataset
	pointers []*Dataset
	table    []string
	labels   []int32
	contents []uint64
	// rest holds the fields that stay encoded if the block is only partly decoded; see BlockDecoder.Seal.
	rest []byte
}

func (d *blockMemory) decode(data []byte) (*BlockMeta, error) {
	if d.fill(data) {
		return &d.block, nil
	}
	// Rare case: the data is malformed, or encoded in an unusual way.
	block := &BlockMeta{}
	return block, block.UnmarshalVT(data)
}

// room returns an empty slice with capacity for n elements. It reuses the given slice if that is large enough.
func room[T any](list []T, n int) []T {
	if n > cap(list) {
		return make([]T, 0, n)
	}
	return list[:0]
}

// These are the protobuf wire types, and the tags (field number and wire type) of BlockMeta and Dataset.
const (
	wireVarint = 0
	wireBytes  = 2

	blockID        = 2<<3 | wireBytes
	blockTenant    = 3<<3 | wireVarint
	blockCreatedBy = 8<<3 | wireVarint
	blockDatasets  = 10<<3 | wireBytes
	blockStrings   = 11<<3 | wireBytes

	datasetContents = 5<<3 | wireBytes
	datasetLabels   = 8<<3 | wireBytes
)

// counts holds the number of elements of each kind in a block.
type counts struct{ datasets, strings, labels, contents int }

// fill decodes a block on the fast path. It returns false if the data must be decoded by UnmarshalVT instead.
func (d *blockMemory) fill(data []byte) bool {
	c, ok := countBlock(data)
	if !ok {
		return false
	}
	d.block = BlockMeta{}
	b := &d.block
	d.datasets = room(d.datasets, c.datasets)[:c.datasets]
	d.pointers = room(d.pointers, c.datasets)
	if c.datasets > 0 {
		b.Datasets = d.pointers
	}
	d.table = room(d.table, c.strings)
	if c.strings > 0 {
		b.StringTable = d.table
	}
	d.labels, d.contents = room(d.labels, c.labels), room(d.contents, c.contents)
	r := fieldReader{data: data}
	for r.next() {
		switch r.tag {
		case blockID:
			b.Id = d.string(&r)
		case blockDatasets:
			dataset := &d.datasets[len(b.Datasets)]
			*dataset = Dataset{}
			d.dataset(dataset, r.bytes())
			b.Datasets = append(b.Datasets, dataset)
		case blockStrings:
			b.StringTable = append(b.StringTable, d.string(&r))
		default:
			b.setNumber(r.tag, r.number)
		}
	}
	return true
}

// setNumber sets the numeric field that a protobuf tag identifies. It reports false if there is no such field.
func (b *BlockMeta) setNumber(tag byte, number uint64) bool {
	switch tag {
	case 1<<3 | wireVarint:
		b.FormatVersion = uint32(number)
	case blockTenant:
		b.Tenant = int32(number)
	case 4<<3 | wireVarint:
		b.Shard = uint32(number)
	case 5<<3 | wireVarint:
		b.CompactionLevel = uint32(number)
	case 6<<3 | wireVarint:
		b.MinTime = int64(number)
	case 7<<3 | wireVarint:
		b.MaxTime = int64(number)
	case blockCreatedBy:
		b.CreatedBy = int32(number)
	case 9<<3 | wireVarint:
		b.Size = number
	case 12<<3 | wireVarint:
		b.MetadataOffset = number
	default:
		return false
	}
	return true
}

func (d *blockMemory) dataset(to *Dataset, data []byte) {
	r := fieldReader{data: data}
	for r.next() {
		switch r.tag {
		case 1<<3 | wireVarint:
			to.Tenant = int32(r.number)
		case 2<<3 | wireVarint:
			to.Name = int32(r.number)
		case 3<<3 | wireVarint:
			to.MinTime = int64(r.number)
		case 4<<3 | wireVarint:
			to.MaxTime = int64(r.number)
		case datasetContents:
			first := len(d.contents)
			d.contents = appendNumbers(d.contents, r.bytes())
			if len(d.contents) > first {
				to.TableOfContents = d.contents[first:len(d.contents):len(d.contents)]
			}
		case 6<<3 | wireVarint:
			to.Size = r.number
		case datasetLabels:
			first := len(d.labels)
			d.labels = appendNumbers(d.labels, r.bytes())
			if len(d.labels) > first {
				to.Labels = d.labels[first:len(d.labels):len(d.labels)]
			}
		case 9<<3 | wireVarint:
			to.Format = uint32(r.number)
		}
	}
}

// string returns a field's text.
func (d *blockMemory) string(r *fieldReader) string {
	if d.whole == "" {
		return string(r.bytes())
	}
	return d.whole[r.from:r.at]
}

// countBlock counts the elements of a block. It returns false if the data has unknown fields or an unusual encoding.
func countBlock(data []byte) (c counts, ok bool) {
	r := fieldReader{data: data}
	for r.next() {
		switch number := r.tag >> 3; {
		case r.tag == blockDatasets:
			c.datasets++
			if !c.dataset(r.bytes()) {
				return c, false
			}
		case r.tag == blockStrings:
			c.strings++
		case r.tag == blockID:
		case r.tag&7 == wireVarint && number >= 1 && number <= 12 && number != 2 && number != 10 && number != 11:
		default:
			return c, false
		}
	}
	return c, !r.failed
}

func (c *counts) dataset(data []byte) bool {
	r := fieldReader{data: data}
	labels, contents := false, false
	for r.next() {
		switch number := r.tag >> 3; {
		case r.tag == datasetLabels && !labels:
			n, whole := countNumbers(r.bytes())
			if !whole {
				return false
			}
			labels, c.labels = true, c.labels+n
		case r.tag == datasetContents && !contents:
			n, whole := countNumbers(r.bytes())
			if !whole {
				return false
			}
			contents, c.contents = true, c.contents+n
		case r.tag&7 == wireVarint && number >= 1 && number <= 9 && number != 5 && number != 7 && number != 8:
		default:
			return false
		}
	}
	return !r.failed
}

// countNumbers counts packed varints. It returns false if the last varint is truncated or any is too long.
func countNumbers(packed []byte) (n int, whole bool) {
	long := 0
	for _, b := range packed {
		if b < 0x80 {
			n, long = n+1, 0
			continue
		}
		long++
		if long == varintMax {
			return n, false
		}
	}
	return n, long == 0
}

// appendNumbers decodes packed varints, which countNumbers must have validated.
func appendNumbers[T int32 | uint64](to []T, packed []byte) []T {
	for i := 0; i < len(packed); i++ {
		b := packed[i]
		if b < 0x80 {
			to = append(to, T(b))
			continue
		}
		number := uint64(b & 0x7f)
		for shift := 7; b >= 0x80; shift += 7 {
			i++
			b = packed[i]
			number |= uint64(b&0x7f) << shift
		}
		to = append(to, T(number))
	}
	return to
}

// varintMax is the maximum length of a varint in bytes.
const varintMax = 10

// fieldReader iterates over the fields of an encoded message. It supports only one-byte tags.
type fieldReader struct {
	data   []byte
	at     int
	failed bool

	// These fields describe the protobuf field that was read last. If it is a varint, its value is r.number. If it is
	// length-delimited, its value is r.data[r.from:r.at].
	tag    byte
	number uint64
	from   int
}

func (r *fieldReader) bytes() []byte { return r.data[r.from:r.at] }

// next advances to the next field. It returns false at the end of the data. For a malformed or unsupported field, it returns false and
// sets r.failed.
func (r *fieldReader) next() bool {
	data, at := r.data, r.at
	if at+1 >= len(data) {
		r.failed = at < len(data)
		return false
	}
	r.tag = data[at]
	number := uint64(data[at+1])
	at += 2
	if number >= 0x80 {
		number &= 0x7f
		for shift := 7; ; shift += 7 {
			if at == len(data) || shift >= 64 {
				r.failed = true
				return false
			}
			b := data[at]
			at++
			number |= uint64(b&0x7f) << shift
			if b < 0x80 {
				break
			}
		}
	}
	switch {
	case r.tag >= 0x80:
	case r.tag&7 == wireVarint:
		r.number, r.at = number, at
		return true
	case r.tag&7 == wireBytes && number <= uint64(len(data)-at):
		r.from, r.at = at, at+int(number)
		return true
	}
	r.failed = true
	return false
}
