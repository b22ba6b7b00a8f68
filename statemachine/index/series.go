package index

import (
	"math"
	"slices"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// series is a label set of a tenant, as (name, value) pairs of string numbers in their original order. Many blocks share the
// same series.
type series struct {
	tenant int32
	set    []int32
}

// seriesList stores series by number in one flat array, at about 35 bytes each: the tenant, and then the label set. The list
// is append-only, so a copy of the struct is a snapshot.
type seriesList struct {
	refs []int32
	// ends holds the end offset of each series in refs.
	ends []uint32
}

func (l *seriesList) add(s series) {
	l.refs = append(append(l.refs, s.tenant), s.set...)
	l.ends = append(l.ends, uint32(len(l.refs)))
}

// decode appends a chunk of encoded series. Each series is encoded as three parts: the number of its string references (always
// even), its tenant, and the string references. All references must be less than the second argument, which is the size of the
// string table. If the chunk is malformed, decode returns false and appends nothing. This is a hot path: a one-week query on a cold
// cache decodes half a million series.
func (l *seriesList) decode(chunk []byte, strings int) bool {
	refs, ends := l.refs, l.ends
	if refs == nil { // A reference takes a byte or more, and most series have five.
		refs, ends = make([]int32, 0, min(len(chunk), expectMax)), make([]uint32, 0, min(len(chunk)/6+1, expectMax))
	}
	r := reader{rest: chunk}
	for len(r.rest) > 0 {
		n := r.uvarint()
		if r.failed || n%2 != 0 || n >= uint64(len(r.rest)) {
			return false
		}
		for range n + 1 {
			var ref uint64
			if len(r.rest) > 0 && r.rest[0] < 0x80 { // the one-byte case of uvarint, inlined for speed
				ref, r.rest = uint64(r.rest[0]), r.rest[1:]
			} else {
				ref = r.uvarint()
				if r.failed {
					return false
				}
			}
			if ref >= uint64(strings) {
				return false
			}
			refs = append(refs, int32(ref))
		}
		if uint64(len(refs)) > math.MaxUint32 {
			return false
		}
		ends = append(ends, uint32(len(refs)))
	}
	if len(ends) == len(l.ends) {
		return false
	}
	l.refs, l.ends = refs, ends
	return true
}

// expectMax limits how many series are preallocated at once, because the count may come from a corrupt record.
const expectMax = 4096

// expect preallocates room for the given total number of series, based on the average length of the existing series.
func (l *seriesList) expect(all int) {
	if n := len(l.ends); n > 0 && n < all {
		more := min(all-n, expectMax)
		l.ends = slices.Grow(l.ends, more)
		l.refs = slices.Grow(l.refs, len(l.refs)/n*more)
	}
}

func (l seriesList) len() int { return len(l.ends) }

// first returns a list of the first count series.
func (l seriesList) first(count uint32) seriesList { return seriesList{l.refs, l.ends[:count]} }

func (l seriesList) begin(number int32) uint32 {
	if number == 0 {
		return 0
	}
	return l.ends[number-1]
}

func (l seriesList) tenant(number int32) int32 { return l.refs[l.begin(number)] }

func (l seriesList) set(number int32) []int32 {
	return l.refs[l.begin(number)+1 : l.ends[number] : l.ends[number]]
}

func (l seriesList) at(number int32) series { return series{l.tenant(number), l.set(number)} }

// bytes estimates the list's memory size.
func (l seriesList) bytes() int { return 4 * (cap(l.refs) + cap(l.ends)) }

// setReader iterates over flattened label sets. Each label set is stored as its number of labels, followed by that many pairs of
// string references (name, value).
type setReader struct{ rest []int32 }

// next returns the string references of the next label set. The result shares memory with the flattened list. Reading ends at a
// set that runs past the end of the list, or that has a negative count.
func (r *setReader) next() ([]int32, bool) {
	if len(r.rest) == 0 {
		return nil, false
	}
	pairs := int64(r.rest[0])
	if pairs < 0 || 2*pairs > int64(len(r.rest)-1) {
		return nil, false
	}
	set := r.rest[1 : 1+2*pairs : 1+2*pairs]
	r.rest = r.rest[1+2*pairs:]
	return set, true
}

// translate calls dictionary.translate, and writes any new strings and series to the shard.
func (s *openShard) translate(block *metastorev1.BlockMeta) ([][]int32, error) {
	d := s.dictionary
	d.mu.Lock()
	defer d.mu.Unlock()
	// The cache may have freed the lookup tables since the shard was opened. A map of few strings would be a third of the shard's memory.
	if len(d.strings)+len(block.StringTable) > worthIndexing/2 {
		d.indexStrings()
	}
	d.indexSeries()
	firstString, firstSeries := len(d.strings), d.series.len()
	sets := d.translate(block)
	if added := d.strings[firstString:]; len(added) > 0 {
		var chunk []byte
		for _, text := range added {
			chunk = appendBytes(chunk, []byte(text))
		}
		if err := s.bucket.Put(numberedKey(tagStrings, uint32(firstString)), chunk); err != nil {
			return nil, err
		}
	}
	if d.series.len() > firstSeries {
		var chunk []byte
		for number := firstSeries; number < d.series.len(); number++ {
			chunk = appendSeries(chunk, d.series.at(int32(number)))
		}
		if err := s.bucket.Put(numberedKey(tagSeries, uint32(firstSeries)), chunk); err != nil {
			return nil, err
		}
	}
	s.record.Strings, s.record.Series = uint32(len(d.strings)-1), uint32(d.series.len())
	return sets, nil
}

// translate interns a block's strings and label sets, and returns the series numbers of each dataset. It rewrites the block's
// tenant, creator and dataset references in place. Strings are interned in the order that the exporter uses: block tenant,
// creator, and then each dataset's tenant, name and labels.
func (d *dictionary) translate(block *metastorev1.BlockMeta) [][]int32 {
	i := interner{
		d: d, block: block, known: make([]int32, len(block.StringTable)),
		set: make([]int32, 0, 16), numbers: make([]int32, 0, 8*len(block.Datasets)),
	}
	block.Tenant, block.CreatedBy = i.ref(block.Tenant), i.ref(block.CreatedBy)
	sets := make([][]int32, len(block.Datasets))
	for n, dataset := range block.Datasets {
		dataset.Tenant, dataset.Name = i.ref(dataset.Tenant), i.ref(dataset.Name)
		sets[n] = i.sets(dataset)
	}
	return sets
}

// interner translates one block's references.
type interner struct {
	d     *dictionary
	block *metastorev1.BlockMeta
	// known maps the block's string numbers to the shard's string numbers. Zero means not translated yet, or the empty string.
	known []int32
	// The field set is a buffer for the current label set. The field numbers collects the series numbers of all label sets so far.
	set, numbers []int32
}

func (i *interner) ref(own int32) int32 {
	if own == 0 {
		return 0
	}
	if i.known[own] == 0 {
		text := i.block.StringTable[own]
		number, known := i.d.byString[text]
		if i.d.byString == nil {
			number = int32(slices.Index(i.d.strings, text))
			known = number != absent
		}
		if !known {
			number = i.d.addString(text)
		}
		i.known[own] = number
	}
	return i.known[own]
}

// sets returns the series of a dataset's label sets.
func (i *interner) sets(dataset *metastorev1.Dataset) []int32 {
	first := len(i.numbers)
	sets := setReader{dataset.Labels}
	for set, ok := sets.next(); ok; set, ok = sets.next() {
		i.set = i.set[:0]
		for _, own := range set {
			i.set = append(i.set, i.ref(own))
		}
		one := series{dataset.Tenant, i.set}
		number := i.d.bySeries.of(&i.d.series, one)
		if number == absent {
			number = i.d.addSeries(one)
		}
		i.numbers = append(i.numbers, number)
	}
	return i.numbers[first:]
}
