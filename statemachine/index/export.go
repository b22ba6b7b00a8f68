package index

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/encoding/protowire"
)

// Field numbers of metastore.v1.BlockMeta and Dataset.
const (
	blockID, blockTenant, blockMinTime, blockMaxTime = 2, 3, 6, 7
	blockCreatedBy, blockDatasets, blockStringTable  = 8, 10, 11
	blockSize, datasetSize                           = 9, 6
	datasetContents                                  = 5
	datasetTenant, datasetName                       = 1, 2
	datasetMinTime, datasetMaxTime, datasetLabels    = 3, 4, 8
)

// keptDataset is a dataset selected for a response, with the label sets to return. The label sets are flattened into one list: each
// is a label count, followed by references to the shard's strings.
type keptDataset struct {
	dataset
	labels []int32
}

// exporter encodes entries as metastore.v1.BlockMeta. Each block gets its own string table with only the strings that it uses,
// in order of first use: tenant, creator, and then each dataset's tenant, name and labels. An exporter serves one shard, and
// is not safe for concurrent use.
type exporter struct {
	terms terms
	// own maps the shard's string numbers to the string numbers in the exported block. Zero means not used yet. The empty string
	// has the number 0 in both tables.
	own  []int32
	used []int32
	// scratch and packed buffer the fields and the labels of the current dataset.
	scratch, packed []byte
	err             error
	// encoded is the output buffer of exporter.whole. It is reused, because entries have similar sizes.
	encoded []byte
}

func newExporter(t terms) *exporter { return &exporter{terms: t, own: make([]int32, len(t.strings))} }

// ref translates a string number of the shard to the string number in the exported block. References were validated when the block
// was written, so a number that is out of range means that the store is corrupt.
func (x *exporter) ref(shared int32) uint64 {
	if int(shared) >= len(x.own) || shared < 0 {
		x.err = fmt.Errorf("%w: string number %d is out of range (%d strings)", errEntry, shared, len(x.own))
		return 0
	}
	if shared == 0 {
		return 0
	}
	if x.own[shared] == 0 {
		x.used = append(x.used, shared)
		x.own[shared] = int32(len(x.used))
	}
	return uint64(x.own[shared])
}

// block appends an encoded entry with the given datasets.
func (x *exporter) block(out []byte, h head, b body, kept []keptDataset) ([]byte, error) {
	defer x.reset()
	out = x.appendHead(out, &h, &b)
	for i := range kept {
		x.beginDataset(&kept[i].dataset)
		sets := setReader{kept[i].labels}
		for set, ok := sets.next(); ok; set, ok = sets.next() {
			x.addSet(set)
		}
		out = x.endDataset(out, &kept[i].dataset)
	}
	return x.appendStrings(out), x.err
}

// appendHead appends the block's fields that precede its datasets.
func (x *exporter) appendHead(out []byte, h *head, b *body) []byte {
	out = append(out, b.other...)
	out = protowire.AppendTag(out, blockID, protowire.BytesType)
	out = appendID(protowire.AppendVarint(out, ulid.EncodedSize), h.id)
	out = appendField(out, blockTenant, x.ref(b.tenant))
	out = appendField(out, blockMinTime, uint64(h.Min))
	out = appendField(out, blockMaxTime, uint64(h.Max))
	return appendField(out, blockCreatedBy, x.ref(b.creator))
}

// beginDataset starts encoding a dataset. addSet adds its labels.
func (x *exporter) beginDataset(d *dataset) {
	out := appendField(x.scratch[:0], datasetTenant, x.ref(d.tenant))
	out = appendField(out, datasetName, x.ref(d.name))
	out = appendField(out, datasetMinTime, uint64(d.Min))
	x.scratch, x.packed = appendField(out, datasetMaxTime, uint64(d.Max)), x.packed[:0]
}

// addSet adds a label set to the current dataset.
func (x *exporter) addSet(set []int32) {
	own, out := x.own, binary.AppendUvarint(x.packed, uint64(len(set)/2))
	for _, shared := range set {
		if uint(shared) < uint(len(own)) && uint32(own[shared]-1) < 0x7f { // fast path: the string is already mapped, and its number fits in one byte
			out = append(out, byte(own[shared]))
		} else {
			out = binary.AppendUvarint(out, x.ref(shared))
		}
	}
	x.packed = out
}

// endDataset appends the current dataset to out.
func (x *exporter) endDataset(out []byte, d *dataset) []byte {
	if len(x.packed) > 0 {
		x.scratch = appendLength(x.scratch, datasetLabels, len(x.packed))
	}
	out = appendLength(out, blockDatasets, len(x.scratch)+len(x.packed)+len(d.other))
	return append(append(append(out, x.scratch...), x.packed...), d.other...)
}

// appendStrings appends the block's string table.
func (x *exporter) appendStrings(out []byte) []byte {
	out = appendLength(out, blockStringTable, 0)
	for _, shared := range x.used {
		text := x.terms.strings[shared]
		out = append(appendLength(out, blockStringTable, len(text)), text...)
	}
	return out
}

// appendLength appends the tag and length of a length-delimited field. The field number must be below 16.
func appendLength(out []byte, field protowire.Number, length int) []byte {
	return binary.AppendUvarint(append(out, byte(field)<<3|byte(protowire.BytesType)), uint64(length))
}

func (x *exporter) reset() {
	for _, shared := range x.used {
		x.own[shared] = 0
	}
	x.used, x.err = x.used[:0], nil
}

func appendID(out []byte, id ulid.ULID) []byte {
	var room [ulid.EncodedSize]byte
	out = append(out, room[:]...)
	_ = id.MarshalTextTo(out[len(out)-ulid.EncodedSize:]) // fails only if the buffer has the wrong size
	return out
}

// appendField appends a varint field, or omits it if the value is 0, as proto3 does. The field number must be below 16.
func appendField(out []byte, field protowire.Number, value uint64) []byte {
	if value == 0 {
		return out
	}
	return binary.AppendUvarint(append(out, byte(field)<<3|byte(protowire.VarintType)), value)
}

// whole encodes an entry with all its labels and all its datasets, except the hidden datasets.
func (x *exporter) whole(h head, hidden hidden) ([]byte, error) {
	b, err := readBody(h)
	if err != nil {
		return nil, err
	}
	defer x.reset()
	out := x.appendHead(x.encoded[:0], &h, &b)
	for len(b.datasets.rest) > 0 {
		d, _, err := b.next(h)
		if err != nil {
			return nil, err
		}
		if hidden.hides(h, d) {
			continue
		}
		x.beginDataset(&d)
		for r := (reader{rest: d.series}); len(r.rest) > 0; {
			number := r.number()
			if r.failed || int(number) >= x.terms.series.len() {
				return nil, fmt.Errorf("%s: %w", h.id, errUnknownSeries)
			}
			x.addSet(x.terms.series.set(number))
		}
		out = x.endDataset(out, &d)
	}
	x.encoded = x.appendStrings(out)
	return bytes.Clone(x.encoded), x.err
}
