package index

import (
	"errors"
	"slices"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/encoding/protowire"
)

var errEncoded = errors.New("index: malformed unindexed block")

// encodedBlock is a metastore.v1.BlockMeta that is parsed just enough to be matched and exported. Its buffers are reused for
// the next block. String references point into the block's own string table.
type encodedBlock struct {
	head head
	body body
	// datasets holds the parsed datasets. Unlike in an index entry, their series field contains the packed string references of
	// their labels.
	datasets []dataset
	strings  []string
	// other holds the protobuf fields that are copied unchanged. It is preallocated, so slices of it stay valid during parse.
	other []byte

	// A block's string table may contain duplicates, but the table of an exported block must not. So references to equal strings
	// are all mapped to the one that was used first. The slice canonical holds that reference plus 1, indexed by the original
	// reference. Zero means not looked up yet.
	canonical []int32
	used      []int32
	byText    map[string]int32
}

// parse reads a valid block as MarshalVT encodes it. The parsed fields point into data.
func (b *encodedBlock) parse(data []byte) error {
	b.head, b.body = head{}, body{}
	b.datasets, b.strings, b.used, b.byText = b.datasets[:0], b.strings[:0], b.used[:0], nil
	b.other = slices.Grow(b.other[:0], len(data))
	whole := string(data)
	r := fieldReader{reader: reader{rest: data}}
	for r.next() {
		switch r.tag {
		case blockID<<3 | wireBytes:
			r.failed = b.head.id.UnmarshalText(r.content) != nil || len(r.content) != ulid.EncodedSize
		case blockTenant << 3:
			b.body.tenant = int32(r.value)
		case blockCreatedBy << 3:
			b.body.creator = int32(r.value)
		case blockMinTime << 3:
			b.head.Min = int64(r.value)
		case blockMaxTime << 3:
			b.head.Max = int64(r.value)
		case blockDatasets<<3 | wireBytes:
			b.datasets = append(b.datasets, dataset{other: r.content})
		case blockStringTable<<3 | wireBytes:
			end := len(data) - len(r.rest)
			b.strings = append(b.strings, whole[end-len(r.content):end])
		default:
			b.other = append(b.other, r.field...)
		}
	}
	b.body.other = b.other
	if len(b.strings) == 0 {
		b.strings = append(b.strings, "")
	}
	b.canonical = slices.Grow(b.canonical[:0], len(b.strings))[:len(b.strings)]
	clear(b.canonical)
	ok := !r.failed && b.knows(b.body.tenant) && b.knows(b.body.creator)
	for i := 0; ok && i < len(b.datasets); i++ {
		ok = b.parseDataset(&b.datasets[i])
	}
	if !ok {
		return errEncoded
	}
	return nil
}

func (b *encodedBlock) parseDataset(d *dataset) bool {
	first := len(b.other)
	r := fieldReader{reader: reader{rest: d.other}}
	for r.next() {
		switch r.tag {
		case datasetTenant << 3:
			d.tenant = int32(r.value)
		case datasetName << 3:
			d.name = int32(r.value)
		case datasetMinTime << 3:
			d.Min = int64(r.value)
		case datasetMaxTime << 3:
			d.Max = int64(r.value)
		case datasetLabels<<3 | wireBytes:
			d.series = r.content
		default:
			b.other = append(b.other, r.field...)
		}
	}
	d.other = b.other[first:]
	return !r.failed && b.knows(d.tenant) && b.knows(d.name)
}

func (b *encodedBlock) knows(ref int32) bool { return ref >= 0 && int(ref) < len(b.strings) }

// nextSet reads a label set of a dataset into a buffer. It sets r.failed if the set is malformed.
func (b *encodedBlock) nextSet(r *reader, set []int32) []int32 {
	set = set[:0]
	for refs := 2 * int64(r.number()); refs > 0 && !r.failed; refs-- {
		ref := r.number()
		if !b.knows(ref) {
			r.fail()
		}
		set = append(set, ref)
	}
	if r.failed {
		return set[:0]
	}
	return set
}

// find returns the index of a label's first occurrence in a set, or -1.
func (b *encodedBlock) find(set []int32, name string) int {
	for i := 0; i < len(set); i += 2 {
		if b.strings[set[i]] == name {
			return i
		}
	}
	return -1
}

// fewStrings is the number of strings up to which a linear search is faster than a map.
const fewStrings = 48

// canon maps a string reference to its canonical form, so that references to equal strings become equal.
func (b *encodedBlock) canon(ref int32) int32 {
	if b.canonical[ref] == 0 {
		b.canonical[ref] = b.firstUse(ref) + 1
	}
	return b.canonical[ref] - 1
}

func (b *encodedBlock) firstUse(ref int32) int32 {
	text := b.strings[ref]
	if text == "" {
		return 0
	}
	for _, other := range b.used {
		if b.strings[other] == text {
			return other
		}
	}
	if len(b.used) < fewStrings {
		b.used = append(b.used, ref)
		return ref
	}
	other, found := b.byText[text]
	if found {
		return other
	}
	if b.byText == nil {
		b.byText = map[string]int32{}
	}
	b.byText[text] = ref
	return ref
}

const wireBytes = 2

// fieldReader reads the fields of a protobuf message.
type fieldReader struct {
	reader
	tag uint64
	// The field value is set for a varint, and the field content for length-delimited data. The slice named field holds the whole
	// encoded protobuf field, including its tag.
	value          uint64
	content, field []byte
}

func (r *fieldReader) next() bool {
	start := r.rest
	if len(start) == 0 || r.failed {
		return false
	}
	r.tag = r.uvarint()
	switch protowire.Type(r.tag & 7) {
	case protowire.VarintType:
		r.value = r.uvarint()
	case protowire.BytesType:
		r.content = r.bytes()
	default:
		size := protowire.ConsumeFieldValue(protowire.Number(r.tag>>3), protowire.Type(r.tag&7), r.rest)
		r.take(uint64(size)) // a parse error gives a negative size, which makes take fail
	}
	r.field = start[:len(start)-len(r.rest)]
	return !r.failed
}

// blockExporter encodes parts of an encodedBlock exactly as the index would return them.
type blockExporter struct {
	block  encodedBlock
	export exporter
	out    []byte
}

// begin starts the export of the parsed block.
func (x *blockExporter) begin() {
	b := &x.block
	x.export.terms.strings = b.strings
	x.export.own = slices.Grow(x.export.own[:0], len(b.strings))[:len(b.strings)] // no need to clear: exporter.reset has zeroed it
	b.body.tenant, b.body.creator = b.canon(b.body.tenant), b.canon(b.body.creator)
	x.out = x.export.appendHead(x.out[:0], &b.head, &b.body)
}

func (x *blockExporter) beginDataset(i int) {
	d := &x.block.datasets[i]
	d.tenant, d.name = x.block.canon(d.tenant), x.block.canon(d.name)
	x.export.beginDataset(d)
}

// addSet adds a label set to the current dataset. It modifies the given slice.
func (x *blockExporter) addSet(set []int32) {
	for i, ref := range set {
		set[i] = x.block.canon(ref)
	}
	x.export.addSet(set)
}
