// Package profileidstest builds the Parquet data that package profileids reads, for tests that need objects with profiles.
package profileidstest

import (
	"encoding/binary"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild/profileids"
)

// pageRows is small, so that larger sections have several pages.
const pageRows = 100

// Section returns a Parquet file that has only the ID column, with one row for each id.
func Section(ids ...profileids.ID) []byte {
	file := []byte("PAR1")
	for left := ids; len(left) > 0; left = left[min(pageRows, len(left)):] {
		page := left[:min(pageRows, len(left))]
		bytes, rows := int64(16*len(page)), int64(len(page))
		// The page header holds the page type, two sizes, and the data page header (value count and encodings).
		file = append(file, structure(number(1, 0), number(2, bytes), number(3, bytes), group(5, number(1, rows), number(2, 0), number(3, 3), number(4, 3)))...)
		for _, id := range page {
			file = append(file, id[:]...)
		}
	}
	column := structure(number(1, 7), texts(3, "ID"), number(4, 0), number(5, int64(len(ids))), number(7, int64(len(file)-4)), number(9, 4))
	chunk := structure(field{3, 12, column})
	var groups []byte
	if len(ids) > 0 {
		groups = structure(list(1, 12, chunk), number(3, int64(len(ids))))
	}
	footer := structure(number(1, 1), number(3, int64(len(ids))), list(4, 12, groups))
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

// list returns a list field with one element, or an empty list if element is empty.
func list(id, kind byte, element []byte) field {
	if len(element) == 0 {
		return field{id, 9, []byte{kind}}
	}
	return field{id, 9, append([]byte{1<<4 | kind}, element...)}
}
