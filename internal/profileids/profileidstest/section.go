// Package profileidstest builds the datasets that package profileids reads, for tests that need objects with profiles.
package profileidstest

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// pageRows is small, so that larger sections have several pages.
const pageRows = 100

// Append appends a dataset with the given rows to an object, and sets the dataset's offsets and size.
func Append(object []byte, dataset *metastorev1.Dataset, rows ...profileids.Row) []byte {
	var series []uint64
	for _, row := range rows {
		series = append(series, row.Series)
	}
	slices.Sort(series)
	series = slices.Compact(series)
	var ids, indexes, totals, times []byte
	for _, row := range rows {
		index, _ := slices.BinarySearch(series, row.Series)
		ids, indexes = append(ids, row.ID[:]...), binary.LittleEndian.AppendUint32(indexes, uint32(index))
		totals, times = binary.LittleEndian.AppendUint64(totals, row.Total), binary.LittleEndian.AppendUint64(times, row.TimeNanos)
	}
	file := Parquet(len(rows), Column{"ID", ids}, Column{"SeriesIndex", indexes}, Column{"TotalValue", totals}, Column{"TimeNanos", times})
	start := uint64(len(object))
	object = append(append(object, file...), Index(series...)...)
	dataset.TableOfContents, dataset.Size = []uint64{start, start + uint64(len(file)), uint64(len(object))}, uint64(len(object))-start
	return object
}

// Index returns a TSDB index that has only the fingerprints of its series.
func Index(series ...uint64) []byte {
	index := []byte("\xba\xaa\xd7\x00\x02")
	start := len(index)
	for _, fingerprint := range series {
		entry := binary.BigEndian.AppendUint64(nil, fingerprint)
		index = append(append(append(index, make([]byte, -len(index)&15)...), byte(len(entry))), entry...)
		index = binary.BigEndian.AppendUint32(index, crc32.Checksum(entry, crc32.MakeTable(crc32.Castagnoli)))
	}
	table := make([]byte, 9*8+crc32.Size)
	binary.BigEndian.PutUint64(table[8:], uint64(start))
	binary.BigEndian.PutUint64(table[16:], uint64(len(index)))
	return append(index, table...)
}

// Column holds the values of a column in plain encoding.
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
			start, width := int64(len(file)), len(c.Values)/rows
			for page := range slices.Chunk(c.Values, pageRows*width) {
				// The page header holds the page type, two sizes, and the data page header (value count and encodings).
				bytes, about := int64(len(page)), group(5, number(1, int64(len(page)/width)), number(2, 0), number(3, 3), number(4, 3))
				file = append(append(file, structure(number(1, 0), number(2, bytes), number(3, bytes), about)...), page...)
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
