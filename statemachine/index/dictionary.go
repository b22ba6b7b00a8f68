package index

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// dictionary holds the strings and the series of an index shard, each numbered in order of first use. String 0 is "" and is
// not stored.
//
// Within one generation of a shard (Record.Born), the dictionary is append-only. Each snapshot uses the prefix that its record
// describes (see terms). So the writer, readers of older snapshots and the cache can all share one dictionary.
type dictionary struct {
	born uint64

	mu      sync.RWMutex
	strings []string
	series  seriesList
	// byString and byTenant are lookup maps. They are nil until they are needed.
	byString map[string]int32
	byTenant map[int32][]int32
	// bySeries finds the number of a series. Only the writer uses it.
	bySeries *seriesNumbers
	bytes    int

	// frontier caches the top of the postings tree, at which searches start, for this generation of the shard. It is nil until the first search.
	frontier atomic.Pointer[frontier]
	// removed caches how many of this generation's first blocks have been removed. It is nil until a search meets a removed block.
	removed atomic.Pointer[removedBlocks]
	// listed caches how many of this generation's first blocks list their services. It is nil until a query has a hint.
	listed atomic.Pointer[listedBlocks]
	// unsettled caches what the last query of a tenant's bounds has read in a segment shard.
	unsettled atomic.Pointer[unsettledBounds]
}

func newDictionary(born uint64) *dictionary {
	return &dictionary{born: born, strings: []string{""}}
}

var errDictionary = errors.New("index: malformed dictionary")

// extend loads the strings and series that the dictionary still lacks, according to the counts in the shard's record. It returns
// the number of bytes read.
func (d *dictionary) extend(rows *rowCursor, record Record) (int, error) {
	if d.complete(record) {
		return 0, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	load := loader{rows: rows}
	if len(d.strings) == 1 {
		d.strings = slices.Grow(d.strings, int(min(record.Strings, expectMax)))
	}
	err := load.chunks(tagStrings, func() uint32 { return uint32(len(d.strings)) }, record.Strings+1, d.appendStrings)
	if err == nil {
		err = load.chunks(tagSeries, func() uint32 { return uint32(d.series.len()) }, record.Series,
			func(chunk []byte) error { return d.appendSeries(chunk, record.Series) })
	}
	return load.read, err
}

// complete reports whether the dictionary has all strings and series that a record counts.
func (d *dictionary) complete(record Record) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return len(d.strings) > int(record.Strings) && d.series.len() >= int(record.Series)
}

// loader reads the rows in which a dictionary's strings and series are stored.
type loader struct {
	rows *rowCursor
	// read is the total size of the rows read so far.
	read int
}

// chunks reads consecutive rows with the given tag, and passes each row to fn. It stops when count() has reached the wanted number
// of strings or series.
func (l *loader) chunks(tag byte, count func() uint32, want uint32, fn func([]byte) error) error {
	for count() < want {
		key := numberedKey(tag, count())
		row := l.rows.get(key)
		if row == nil {
			return fmt.Errorf("%w: the rows with tag %q hold only %d items, but the shard record counts %d", errDictionary, tag, count(), want)
		}
		if err := fn(row); err != nil {
			return err
		}
		l.read += len(key) + len(row)
	}
	if count() > want {
		return fmt.Errorf("%w: the rows with tag %q hold %d items, but the shard record counts only %d", errDictionary, tag, count(), want)
	}
	return nil
}

// appendStrings decodes a chunk with the strings that one block added. Each string is a length followed by its bytes.
func (d *dictionary) appendStrings(chunk []byte) error {
	// Convert the chunk once, so that all strings share one allocation.
	r, text, at := reader{rest: chunk}, string(chunk), 0
	added := make([]string, 0, 64)
	for len(r.rest) > 0 && !r.failed {
		size := len(r.bytes())
		at = len(chunk) - len(r.rest)
		if !r.failed {
			added = append(added, text[at-size:at])
		}
	}
	if r.failed || len(added) == 0 {
		return errDictionary
	}
	for _, s := range added {
		d.addString(s)
	}
	return nil
}

// appendSeries decodes a chunk with the series that one block added; see seriesList.decode. The second argument is the shard's
// total number of series, which is used to preallocate memory.
func (d *dictionary) appendSeries(chunk []byte, all uint32) error {
	known := d.series.len()
	if !d.series.decode(chunk, len(d.strings)) {
		return errDictionary
	}
	d.series.expect(int(all))
	for number := known; number < d.series.len(); number++ {
		d.indexAdded(int32(number))
	}
	return nil
}

func (d *dictionary) addString(s string) int32 {
	number := int32(len(d.strings))
	d.strings = append(d.strings, s)
	if d.byString != nil {
		d.byString[s] = number
	}
	d.bytes += len(s) + stringBytes
	return number
}

func (d *dictionary) addSeries(s series) int32 {
	number := int32(d.series.len())
	d.series.add(s)
	d.indexAdded(number)
	return number
}

// indexAdded adds a series to the lookup maps that exist.
func (d *dictionary) indexAdded(number int32) {
	if d.byTenant != nil {
		tenant := d.series.tenant(number)
		d.byTenant[tenant] = append(d.byTenant[tenant], number)
	}
	if d.bySeries != nil {
		d.bySeries.added(&d.series, number)
	}
}

func appendSeries(to []byte, s series) []byte {
	to = appendNumber(to, int32(len(s.set)))
	to = appendNumber(to, s.tenant)
	for _, ref := range s.set {
		to = appendNumber(to, ref)
	}
	return to
}

func (d *dictionary) indexStrings() {
	if d.byString != nil {
		return
	}
	d.byString = make(map[string]int32, len(d.strings))
	for number, s := range d.strings {
		d.byString[s] = int32(number)
	}
}

func (d *dictionary) indexTenants() {
	if d.byTenant != nil {
		return
	}
	d.byTenant = map[int32][]int32{}
	for number := range int32(d.series.len()) {
		tenant := d.series.tenant(number)
		d.byTenant[tenant] = append(d.byTenant[tenant], number)
	}
}

func (d *dictionary) indexSeries() {
	if d.bySeries == nil {
		d.bySeries = newSeriesNumbers(&d.series, typicalSeries)
	}
}

// typicalSeries is the typical number of series in a tenant's block.
const typicalSeries = 40

// stringBytes is the memory that a string takes besides its text, and mappedBytes is what it takes in dictionary.byString.
const stringBytes, mappedBytes = 24, 56

// cost estimates the dictionary's memory in bytes: the shared part, and the part that only the writer needs.
func (d *dictionary) cost() (shared, writers int) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	shared = 600 + d.bytes + d.series.bytes() + d.frontier.Load().cost()
	if known := d.unsettled.Load(); known != nil {
		shared += mappedBytes * len(known.ofTenant)
	}
	if d.byTenant != nil {
		shared += 8 * d.series.len()
	}
	if len(d.strings) < worthIndexing {
		return shared, d.bySeries.bytes() + mappedBytes*len(d.byString)
	}
	return shared + mappedBytes*len(d.strings), d.bySeries.bytes()
}

// dropWriterIndex frees the lookup tables that only the writer needs.
func (d *dictionary) dropWriterIndex() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bySeries = nil
	if len(d.strings) < worthIndexing {
		d.byString = nil
	}
}

// terms is the prefix of a dictionary that one snapshot of the shard sees. It does not change when the dictionary grows.
type terms struct {
	dictionary *dictionary
	strings    []string
	series     seriesList
}

// terms returns the dictionary's first strings and series, as many as the shard's record counts. The caller must have called extend
// with that record.
func (d *dictionary) terms(record Record) terms {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return terms{d, d.strings[:record.Strings+1], d.series.first(record.Series)}
}

const absent = -1

// A map is worth building once a shard has this many strings, or this many series. Below that, a linear scan is nearly as fast.
const (
	worthIndexing       = 256
	worthIndexingSeries = 2048
)

// number returns the number of a string, or absent if the shard does not contain it.
func (t terms) number(s string) int32 {
	if len(t.strings) < worthIndexing {
		return int32(slices.Index(t.strings, s))
	}
	d := t.dictionary
	d.mu.RLock()
	indexed := d.byString != nil
	number, known := d.byString[s]
	d.mu.RUnlock()
	if !indexed {
		d.mu.Lock()
		d.indexStrings()
		number, known = d.byString[s]
		d.mu.Unlock()
	}
	if !known || int(number) >= len(t.strings) {
		return absent
	}
	return number
}

// terms.of calls fn for each series that belongs to one of the given tenants.
func (t terms) of(tenants *tenantNumbers, fn func(number int32)) {
	if t.series.len() < worthIndexingSeries {
		begin := uint32(0)
		for number, end := range t.series.ends {
			if tenants.has(t.series.refs[begin]) {
				fn(int32(number))
			}
			begin = end
		}
		return
	}
	d := t.dictionary
	d.mu.RLock()
	indexed := d.byTenant != nil
	d.mu.RUnlock()
	if !indexed {
		d.mu.Lock()
		d.indexTenants()
		d.mu.Unlock()
	}
	for _, tenant := range tenants.numbers {
		d.mu.RLock()
		numbers := d.byTenant[tenant]
		d.mu.RUnlock()
		for _, number := range numbers {
			if int(number) >= t.series.len() {
				break
			}
			fn(number)
		}
	}
}
