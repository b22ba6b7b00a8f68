// Package profileidstest builds the datasets that package profileids reads, for tests that need objects with profiles.
package profileidstest

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// pageBytes is small, so that larger sections have several pages.
const pageBytes = 1600

// RandomID returns the nth id of the kind that Pyroscope makes by default.
func RandomID(n uint32) (id profileids.ID) {
	binary.BigEndian.PutUint32(id[:], n)
	id[6] = 0x40
	return id
}

// DerivedID returns the nth id of the kind that Pyroscope derives from a push's labels and time.
func DerivedID(n uint32) profileids.ID {
	id := RandomID(n)
	id[6] = 0x80
	return id
}

// Append appends a dataset with the given rows to an object, and sets the dataset's offsets and size. A row has one
// sample with its total, unless that is zero, in a function that is named after its Content. As in Pyroscope, the
// symbols are numbered by their first use, so different contents of different datasets get the same numbers.
func Append(object []byte, dataset *metastorev1.Dataset, rows ...profileids.Row) []byte {
	var series []uint64
	for _, row := range rows {
		series = append(series, row.Series)
	}
	slices.Sort(series)
	series = slices.Compact(series)
	var ids, indexes, totals, stacks, values, times []byte
	var functions []string
	for _, row := range rows {
		if row.Total != 0 {
			name := fmt.Sprint("f", row.Content)
			if !slices.Contains(functions, name) {
				functions = append(functions, name)
			}
			stacks = binary.LittleEndian.AppendUint64(stacks, uint64(1+slices.Index(functions, name)))
			values = binary.LittleEndian.AppendUint64(values, row.Total)
		}
		index, _ := slices.BinarySearch(series, row.Series)
		ids, indexes = append(ids, row.ID[:]...), binary.LittleEndian.AppendUint64(indexes, uint64(index))
		totals, times = binary.LittleEndian.AppendUint64(totals, row.Total), binary.LittleEndian.AppendUint64(times, row.TimeNanos)
	}
	file := Parquet(len(rows), Column{"ID", ids}, Column{"SeriesIndex", indexes}, Column{"TotalValue", totals},
		Column{"StacktraceID", stacks}, Column{"Value", values}, Column{"TimeNanos", times})
	index, symbols, start := Index(series...), Symbols(functions...), uint64(len(object))
	dataset.TableOfContents = []uint64{start, start + uint64(len(file)), start + uint64(len(file)+len(index))}
	dataset.Size = uint64(len(file) + len(index) + len(symbols))
	return append(append(append(object, file...), index...), symbols...)
}

// Spoil corrupts the symbols of a dataset in an object, so that its rows can be read, but not their contents.
func Spoil(object []byte, dataset *metastorev1.Dataset) { object[dataset.TableOfContents[2]]++ }

// Index returns a TSDB index that has only the fingerprints of its series.
func Index(series ...uint64) []byte {
	index := []byte("\xba\xaa\xd7\x00\x02")
	start := len(index)
	for _, fingerprint := range series {
		entry := binary.BigEndian.AppendUint64(nil, fingerprint)
		index = append(append(append(index, make([]byte, -len(index)&15)...), byte(len(entry))), entry...)
		index = binary.BigEndian.AppendUint32(index, crc32.Checksum(entry, castagnoli))
	}
	table := make([]byte, 9*8+crc32.Size)
	binary.BigEndian.PutUint64(table[8:], uint64(start))
	binary.BigEndian.PutUint64(table[16:], uint64(len(index)))
	return append(index, table...)
}

// Column holds the values of a column in plain encoding, with 8 bytes for each number.
type Column struct {
	Name   string
	Values []byte
}

// Parquet returns a Parquet file with one row group, or with none if there are no rows.
func Parquet(rows int, columns ...Column) []byte {
	file := []byte("PAR1")
	var groups [][]byte
	if rows > 0 {
		var chunks [][]byte
		for _, c := range columns {
			start := int64(len(file))
			for page := range slices.Chunk(c.Values, pageBytes) {
				// The page header holds the page type, two sizes, and a header of version 2 with the encoding.
				bytes := int64(len(page))
				header := structure(number(1, 3), number(2, bytes), number(3, bytes), group(8, number(4, 0)))
				file = append(append(file, header...), page...)
			}
			chunks = append(chunks, structure(group(3, texts(3, c.Name), number(4, 0), number(7, int64(len(file))-start), number(9, start))))
		}
		groups = append(groups, structure(list(1, 12, chunks...), number(3, int64(rows))))
	}
	footer := structure(number(1, 1), number(3, int64(rows)), list(4, 12, groups...))
	file = append(file, footer...)
	file = binary.LittleEndian.AppendUint32(file, uint32(len(footer)))
	return append(file, "PAR1"...)
}

// field is a struct field in Thrift's compact protocol.
type field struct {
	id, kind byte
	value    []byte
}

func structure(fields ...field) []byte {
	var b []byte
	last := byte(0)
	for _, f := range fields {
		b = append(append(b, (f.id-last)<<4|f.kind), f.value...)
		last = f.id
	}
	return append(b, 0)
}

func number(id byte, n int64) field { return field{id, 6, binary.AppendVarint(nil, n)} }

func group(id byte, fields ...field) field { return field{id, 12, structure(fields...)} }

func texts(id byte, text string) field {
	return list(id, 8, append(binary.AppendUvarint(nil, uint64(len(text))), text...))
}

// list returns a list field with fewer than 15 elements.
func list(id, kind byte, elements ...[]byte) field {
	return field{id, 9, append([]byte{byte(len(elements))<<4 | kind}, slices.Concat(elements...)...)}
}
