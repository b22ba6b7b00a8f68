package index

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// An entry is the stored form of a block. It starts with the fields that decide whether a query needs the block, so that these
// can be read without decoding the rest.
//
//	format (1) | min time (8) | max time (8) | ULID (16)
//	length, the distinct series, ascending, as differences
//	tenant | creator | length, other fields of BlockMeta
//	for each dataset its length, then
//	  tenant | name | min and max time, relative to the block's
//	  length, the series of its label sets | other fields of Dataset
//
// Numbers are varints. Lengths are in bytes, so that a query can skip the parts it does not need. "Other fields" are the
// remaining protobuf fields, including those that this release does not know.
const (
	entryFormat = 2
	entryFixed  = 1 + boundsSize + 16
)

var (
	errEntry         = errors.New("index: malformed block entry")
	errUnknownSeries = fmt.Errorf("%w: series number is not in the dictionary", errEntry)
)

// head is the first part of an entry, which is enough to decide whether a query needs the block.
type head struct {
	Bounds
	id ulid.ULID
	// series holds the block's series numbers, ascending and delta-encoded. Use head.list to decode them.
	series []byte
	body   []byte
}

func readHead(stored []byte) (head, error) {
	if len(stored) < entryFixed || stored[0] != entryFormat {
		return head{}, errEntry
	}
	bounds, err := decodeBounds(stored[1 : 1+boundsSize])
	if err != nil {
		return head{}, err
	}
	h := head{Bounds: bounds, id: ulid.ULID(stored[1+boundsSize : entryFixed])}
	r := reader{rest: stored[entryFixed:]}
	h.series = r.bytes()
	if r.failed {
		return head{}, fmt.Errorf("%w %s", errEntry, h.id)
	}
	h.body = r.rest
	return h, nil
}

// list returns the entry's series, ascending.
func (h *head) list() ([]int32, error) {
	numbers := make([]int32, 0, len(h.series)) // each number takes at least one byte
	last, r := uint64(0), reader{rest: h.series}
	for len(r.rest) > 0 {
		last += r.uvarint()
		if r.failed || last > math.MaxInt32 {
			return nil, fmt.Errorf("%w %s: invalid series list", errEntry, h.id)
		}
		numbers = append(numbers, int32(last))
	}
	return numbers, nil
}

// hasAny reports whether the entry has one of the series. A malformed list excludes nothing.
func (h *head) hasAny(series *seriesSet) bool {
	last, r := uint64(0), reader{rest: h.series}
	for len(r.rest) > 0 {
		if last += r.uvarint(); r.failed || series.has(last) {
			return true
		}
	}
	return false
}

// body is the rest of an entry; its datasets are read one by one.
type body struct {
	tenant, creator int32
	other           []byte
	datasets        reader
	// If the tenant filter b.only is not nil, body.next skips the datasets of all tenants that are not in the filter.
	only *tenantNumbers
}

// tenantNumbers identifies a query's tenants in one shard, by the numbers that their names have in the shard's dictionary. It also
// holds the number of strings in that dictionary.
type tenantNumbers struct {
	numbers []int32 // ascending
	strings int
}

func (n *tenantNumbers) has(tenant int32) bool {
	_, found := slices.BinarySearch(n.numbers, tenant)
	return found
}

// askedTenants is the set of tenants that a query names. A query may name thousands.
type askedTenants struct {
	names []string
	known map[string]struct{}
}

func newAskedTenants(names []string) *askedTenants {
	asked := &askedTenants{names: names}
	if len(names) > 1 {
		asked.known = make(map[string]struct{}, len(names))
		for _, name := range names {
			asked.known[name] = struct{}{}
		}
	}
	return asked
}

// numbers returns the string numbers of the requested tenants that occur in the shard. It iterates over the shard's strings or
// over the requested tenants, whichever are fewer.
func (t terms) numbers(asked *askedTenants) *tenantNumbers {
	found := &tenantNumbers{strings: len(t.strings)}
	if len(t.strings) < len(asked.names) {
		for number, text := range t.strings {
			if _, named := asked.known[text]; named {
				found.numbers = append(found.numbers, int32(number))
			}
		}
		return found
	}
	for _, tenant := range asked.names {
		if number := t.number(tenant); number != absent {
			found.numbers = append(found.numbers, number)
		}
	}
	slices.Sort(found.numbers)
	return found
}

func readBody(h head) (body, error) {
	r := reader{rest: h.body}
	b := body{tenant: r.number(), creator: r.number(), other: r.bytes()}
	b.datasets = r
	if r.failed {
		return body{}, fmt.Errorf("%w %s", errEntry, h.id)
	}
	return b, nil
}

func readEntry(stored []byte) (h head, b body, err error) {
	if h, err = readHead(stored); err == nil {
		b, err = readBody(h)
	}
	return h, b, err
}

// dataset is one of an entry's datasets.
type dataset struct {
	tenant, name int32
	Bounds
	// series holds one series number for each label set. Use dataset.each to decode them.
	series []byte
	other  []byte
}

// next reads the next dataset. It returns false after the last one.
func (b *body) next(h head) (dataset, bool, error) {
	for len(b.datasets.rest) > 0 {
		r := reader{rest: b.datasets.bytes()}
		tenant := r.number()
		if b.datasets.failed || b.only != nil && int(tenant) >= b.only.strings {
			return dataset{}, false, fmt.Errorf("%w %s", errEntry, h.id)
		}
		if b.only == nil || b.only.has(tenant) {
			return readDataset(h, tenant, r)
		}
	}
	return dataset{}, false, nil
}

func readDataset(h head, tenant int32, r reader) (dataset, bool, error) {
	d := dataset{tenant: tenant, name: r.number()}
	d.Bounds = Bounds{h.Min + r.varint(), h.Max + r.varint()}
	d.series = r.bytes()
	if r.failed {
		return dataset{}, false, fmt.Errorf("%w %s", errEntry, h.id)
	}
	d.other = r.rest
	return d, true, nil
}

// unreadable is an invalid series number. It stands in for a number that could not be decoded from a corrupt entry.
const unreadable = math.MaxInt32

// each calls fn with the series number of each label set in the dataset, in order, until fn returns false.
func (d *dataset) each(fn func(number int32) bool) {
	for r := (reader{rest: d.series}); len(r.rest) > 0; {
		number := r.number()
		if r.failed {
			number = unreadable
		}
		if !fn(number) {
			return
		}
	}
}

// newEntry encodes a block, and also returns its distinct series. The block's string references must already be translated to the
// shard's string numbers. The parameter sets holds the series numbers of each dataset. newEntry clears some fields of the block, so
// the caller must not reuse the block.
func newEntry(id ulid.ULID, block *metastorev1.BlockMeta, sets [][]int32) ([]byte, []int32, error) {
	distinct := slices.Concat(sets...)
	slices.Sort(distinct)
	distinct = slices.Compact(distinct)

	datasets := block.Datasets
	bounds := Bounds{block.MinTime, block.MaxTime}
	entry := make([]byte, 0, entryFixed+64+2*len(distinct)+64*len(datasets))
	entry = append(entry, entryFormat)
	entry = bounds.append(entry)
	entry = append(entry, id[:]...)
	scratch, numbers := make([]byte, 0, 256), make([]byte, 0, 64)
	previous := int32(0)
	for _, number := range distinct {
		scratch = appendNumber(scratch, number-previous)
		previous = number
	}
	entry = appendBytes(entry, scratch)
	entry = appendNumber(entry, block.Tenant)
	entry = appendNumber(entry, block.CreatedBy)

	block.Id, block.Tenant, block.CreatedBy, block.MinTime, block.MaxTime, block.Datasets, block.StringTable = "", 0, 0, 0, 0, nil, nil
	entry, err := appendMessage(entry, block)
	if err != nil {
		return nil, nil, err
	}
	for i, d := range datasets {
		numbers = numbers[:0]
		for _, number := range sets[i] {
			numbers = appendNumber(numbers, number)
		}
		scratch = appendNumber(scratch[:0], d.Tenant)
		scratch = appendNumber(scratch, d.Name)
		scratch = binary.AppendVarint(scratch, d.MinTime-bounds.Min)
		scratch = binary.AppendVarint(scratch, d.MaxTime-bounds.Max)
		scratch = appendBytes(scratch, numbers)
		d.Tenant, d.Name, d.MinTime, d.MaxTime, d.Labels = 0, 0, 0, 0, nil
		size := d.SizeVT()
		entry = binary.AppendUvarint(entry, uint64(len(scratch)+size))
		entry = append(entry, scratch...)
		entry = slices.Grow(entry, size)
		if _, err := d.MarshalToSizedBufferVT(entry[len(entry) : len(entry)+size]); err != nil {
			return nil, nil, err
		}
		entry = entry[:len(entry)+size]
	}
	return entry, distinct, nil
}

func appendMessage(to []byte, block *metastorev1.BlockMeta) ([]byte, error) {
	size := block.SizeVT()
	to = binary.AppendUvarint(to, uint64(size))
	to = slices.Grow(to, size)
	_, err := block.MarshalToSizedBufferVT(to[len(to) : len(to)+size])
	return to[:len(to)+size], err
}
