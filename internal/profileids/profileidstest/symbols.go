package profileidstest

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Symbols returns a dataset's symbols. Stack trace n has one frame, in the nth function, counted from 1.
func Symbols(functions ...string) []byte {
	var strings, names, locations []byte
	tree := node(nil, 0, -1, 0)
	for i, name := range functions { // Each element gets a block of its own.
		strings = slices.Concat(strings, words(1, 8<<16, 0), []byte{byte(len(name))}, []byte(name))
		position := deltas(i)
		names = slices.Concat(names, words(1, len(position), 0, 0, 0, 0), position)
		line := deltas(i, 0)
		locations = slices.Concat(locations, words(1, 0, 1, len(line), 0, 0, 0), []byte{1}, line)
		tree = node(tree, i+1, max(0, 1-i), i)
	}
	if len(functions)%2 == 0 {
		tree = node(tree, 1, 0, 0) // Nodes come in pairs.
	}
	checksum := func(b []byte) int { return int(crc32.Checksum(b, castagnoli)) }
	table := func(offset int, b []byte) []byte { return words(0, offset, len(b), checksum(b), 0, 0, 0, 0) }
	return slices.Concat(tree, locations, names, strings,
		[]byte("sym1"), words(3), make([]byte, 40), words(0, 0, 0, len(tree)), make([]byte, 44), words(checksum(tree)),
		table(len(tree), locations), table(0, nil), table(len(tree)+len(locations), names),
		table(len(tree)+len(locations)+len(names), strings), make([]byte, 28))
}

func words(all ...int) (b []byte) {
	for _, word := range all {
		b = binary.BigEndian.AppendUint32(b, uint32(word))
	}
	return b
}

// deltas encodes one or two numbers in Parquet's DELTA_BINARY_PACKED, with blocks of one miniblock of 8 values.
func deltas(values ...int) []byte {
	b := binary.AppendVarint([]byte{8, 1, byte(len(values))}, int64(values[0]))
	if len(values) == 2 {
		b = append(binary.AppendVarint(b, int64(values[1]-values[0])), 0)
	}
	return b
}

// node appends node n of a tree: the step from the previous node's parent to its own, and its location.
func node(tree []byte, n, step, location int) []byte {
	if n%2 == 0 {
		tree = append(tree, 0b11_00_11_00) // A step takes one byte, and a location four.
	}
	return binary.LittleEndian.AppendUint32(binary.AppendVarint(tree, int64(step)), uint32(location))
}
