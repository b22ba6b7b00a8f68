package profileids

import (
	"fmt"
	"hash/crc32"
	"hash/maphash"
)

// This file turns a dataset's symbols into a digest for each stack trace. Their tables refer to each other by position,
// and every block numbers them anew. So each table is replaced by the digests of its elements, from left to right:
//
//	strings       functions      locations                  stack traces
//	0 "main"  a   0 name 1   b   0 function 1, line 7   c   0 the root                0
//	1 "work"  b   1 name 0   a   1 function 0, line 9   d   1 parent 0, location 0    mix(0, c)    main:7
//	                                                        2 parent 1, location 1    mix(that, d) main:7;work:9
//
// A frame counts with its address, and the names and line numbers of its functions. Compaction preserves these, which
// it does not for every other field.

// seed is random, so that no client can choose contents whose digests collide.
var seed = maphash.MakeSeed()

func mix(a, b uint64) uint64 { return maphash.Comparable(seed, [2]uint64{a, b}) }

// directory is the end of the symbols, without the checksums. It has this size and starts with symbolsMagic only if the
// symbols have one partition with one tree, as those of segments and of their results do.
type directory struct {
	Magic                            uint64
	_                                [40]byte
	TreeOffset                       uint64
	_, TreeSize                      uint32
	_                                [44]byte
	TreeChecksum                     uint32
	Locations, _, Functions, Strings table
}

// table locates one table within the symbols.
type table struct {
	Offset         uint64
	Size, Checksum uint32
	_              [16]byte
}

const (
	// symbolsMagic is "sym1" and version 3.
	symbolsMagic = 0x73796d31_00000003
	// directoryFromEnd is the distance from the start of the directory to the end of the symbols.
	directoryFromEnd = 268
)

// readStacks returns the digest of each stack trace, by its id. The symbols' bounds count from the dataset's start.
func (s *section) readStacks(start, end uint64) ([]uint64, error) {
	size := end - start
	if size < directoryFromEnd || size > symbolsBytesMax {
		return nil, fmt.Errorf("%w: the symbols have %d bytes", ErrUnreadable, size)
	}
	symbols, err := s.get(int64(start), int64(size))
	if err != nil {
		return nil, err
	}
	d := decoder{left: symbols[size-directoryFromEnd:]}
	var in directory
	if d.header(&in); in.Magic != symbolsMagic {
		d.fail("the symbols have an unknown format")
	}
	seek := func(t table) *decoder {
		d.left = symbols
		d.take(t.Offset)
		if d.left = d.take(uint64(t.Size)); d.err != nil || crc32.Checksum(d.left, castagnoli) != t.Checksum {
			d.fail("the symbols are corrupt")
		}
		return &d
	}
	strings := seek(in.Strings).strings()
	functions := seek(in.Functions).functions(strings)
	locations := seek(in.Locations).locations(functions)
	stacks := seek(table{Offset: in.TreeOffset, Size: in.TreeSize, Checksum: in.TreeChecksum}).stacks(locations)
	return stacks, d.err
}

// strings decodes blocks that have the lengths of their strings, in 8 or 16 bits, and then the strings.
func (d *decoder) strings() (digests []uint64) {
	for len(d.left) > 0 {
		var block struct {
			Count   uint32
			_, Bits uint8
			_       [6]byte
		}
		d.header(&block)
		for lengths := (decoder{left: d.take(uint64(block.Count) * uint64(block.Bits/8))}); len(lengths.left) > 0; {
			length := lengths.little(1)
			if block.Bits == 16 {
				length = length<<8 | lengths.little(1)
			}
			digests = append(digests, maphash.Bytes(seed, d.take(length)))
		}
	}
	return digests
}

// functions decodes blocks of four columns, of which the first has the names.
func (d *decoder) functions(strings []uint64) (digests []uint64) {
	for len(d.left) > 0 && len(digests) < valuesMax {
		var bytes struct{ _, Names, SystemNames, Files, Lines, _ uint32 }
		d.header(&bytes)
		for _, name := range d.deltas(bytes.Names) {
			digests = append(digests, d.at(strings, name))
		}
		d.take(uint64(bytes.SystemNames + bytes.Files + bytes.Lines))
	}
	return digests
}

// locations decodes blocks that have the mappings, each location's number of lines, all lines as pairs of a function
// and a line number, the addresses unless all are zero, and some flags.
func (d *decoder) locations(functions []uint64) (digests []uint64) {
	for len(d.left) > 0 {
		var block struct{ Count, MappingBytes, _, LineBytes, AddressBytes, FlagBytes, _ uint32 }
		d.header(&block)
		d.take(uint64(block.MappingBytes))
		counts, lines, addresses := d.take(uint64(block.Count)), d.deltas(block.LineBytes), d.deltas(block.AddressBytes)
		d.take(uint64(block.FlagBytes))
		var next uint64
		for i, count := range counts {
			var digest uint64
			if addresses != nil {
				digest = d.at(addresses, uint64(i))
			}
			for range count {
				function, line := d.at(functions, d.at(lines, next)), uint32(d.at(lines, next+1))
				digest = mix(mix(digest, function), uint64(line))
				next += 2
			}
			digests = append(digests, digest)
		}
	}
	return digests
}

// stacks decodes a tree. A node has its parent, as the distance from the previous node's parent, and its location.
// Before each two nodes, one byte has the sizes of their four numbers.
func (d *decoder) stacks(locations []uint64) (digests []uint64) {
	var parent int64
	for len(d.left) > 0 {
		sizes := d.little(1)
		for range 2 {
			parent += zigzag(d.little(sizes&3 + 1))
			location, digest := d.little(sizes>>2&3+1), uint64(0)
			if parent >= 0 {
				digest = mix(d.at(digests, uint64(parent)), d.at(locations, location))
			}
			digests = append(digests, digest)
			sizes >>= 4
		}
	}
	return digests
}
