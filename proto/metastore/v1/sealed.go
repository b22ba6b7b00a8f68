package metastorev1

import (
	"encoding/binary"
	"slices"
	"unicode/utf8"
)

// A new level-1 block is passed along in a worker's poll, then in a compaction decision, and then in a transfer. None of these steps
// reads the block's datasets. So the block is validated in its encoded form, and only its header is decoded. The result is called a
// sealed block.
//
// In a sealed block, the scalar fields are decoded, and so is the string table up to the last string that these fields refer to. The
// datasets and the other strings are kept as protobuf unknown fields, so encoding the block still gives the complete block. Only
// blocks that would pass ValidateBlock and CheckLimits are sealed. Sealing does not affect any result, so releases may differ in which
// blocks they seal.

const (
	sealedLevel = 1
	// sealedBytes is the maximum encoded size of a sealed block. A block of this size cannot exceed any limit of CheckLimits.
	sealedBytes = 32 << 10
)

// seal decodes data as a sealed block. It returns false if the block must be decoded fully.
func (d *blockMemory) seal(data []byte) bool {
	if len(data) > sealedBytes {
		return false
	}
	d.block = BlockMeta{}
	b := &d.block
	d.table, d.rest = d.table[:0], slices.Grow(d.rest[:0], len(data))
	// In order, these variables hold: the number of string table entries seen so far, the largest string reference in the datasets,
	// and the largest string reference in the block's header.
	var strings, highest, header uint64
	// data[text:textEnd] holds strings that have not been checked for valid UTF-8 yet. The tags and lengths between short strings are
	// ASCII bytes, so one check of such a run covers all its strings, and is much faster than a check of each.
	var text, textEnd int
	for at := 0; at < len(data); {
		tag, number, content, next := strictField(data, at)
		switch {
		case next < 0:
			return false
		case tag == blockDatasets:
			refs, valid := highestRef(content)
			if !valid || b.CompactionLevel != sealedLevel {
				return false
			}
			highest, d.rest = max(highest, refs), append(d.rest, data[at:next]...)
		case tag == blockStrings:
			if len(content) > MaxTenantBytes || strings == 0 && len(content) > 0 {
				return false
			}
			if start := next - len(content); at != textEnd || start != at+2 {
				if !utf8.Valid(data[text:textEnd]) {
					return false
				}
				text = start
			}
			textEnd = next
			if strings <= header {
				d.table = append(d.table, string(content))
			} else {
				d.rest = append(d.rest, data[at:next]...)
			}
			strings++
		case tag == blockID:
			b.Id = string(content)
		case tag == blockTenant || tag == blockCreatedBy:
			// This field refers to a string, which must be in the decoded part of the string table. That part cannot be extended once
			// a string has been left undecoded, so give up on sealing in that case.
			if number > header && strings > uint64(len(d.table)) {
				return false
			}
			header = max(header, number)
			b.setNumber(tag, number)
		case !b.setNumber(tag, number):
			return false
		}
		at = next
	}
	_, err := ParseID(b.Id)
	if err != nil || b.CompactionLevel != sealedLevel || max(highest, header) >= strings || !utf8.Valid(data[text:textEnd]) {
		return false
	}
	b.StringTable, b.unknownFields = d.table, d.rest
	return true
}

// highestRef returns the highest string reference of an encoded dataset. It reports false for a dataset that is
// malformed or unusual.
func highestRef(data []byte) (highest uint64, valid bool) {
	var labels, contents bool
	for at := 0; at < len(data); {
		tag, number, content, next := strictField(data, at)
		switch {
		case next < 0:
			return 0, false
		case tag == 1<<3|wireVarint || tag == 2<<3|wireVarint:
			highest = max(highest, number)
		case tag == 3<<3|wireVarint || tag == 4<<3|wireVarint || tag == 6<<3|wireVarint || tag == 9<<3|wireVarint:
		case tag == datasetLabels && !labels:
			refs, whole := highestLabel(content)
			if !whole {
				return 0, false
			}
			labels, highest = true, max(highest, refs)
		case tag == datasetContents && !contents:
			for contents = true; len(content) > 0; {
				_, size := binary.Uvarint(content)
				if size <= 0 {
					return 0, false
				}
				content = content[size:]
			}
		default:
			return 0, false
		}
		at = next
	}
	return highest, true
}

// highestLabel returns the highest string reference in a packed list of label sets. It also reports whether the list consists only of
// complete sets.
func highestLabel(packed []byte) (highest uint64, whole bool) {
	var left uint64 // references left in the current label set
	for at := 0; at < len(packed); at++ {
		number := uint64(packed[at])
		if number >= 0x80 {
			at++
			if at == len(packed) || packed[at] >= 0x80 {
				return 0, false // a varint of three or more bytes; such a block is decoded fully instead of sealed
			}
			number = number&0x7f | uint64(packed[at])<<7
		}
		if left == 0 {
			left = 2 * number
		} else {
			left, highest = left-1, max(highest, number)
		}
	}
	return highest, left == 0
}

// strictField reads the field at a position, and returns the position after the field, or -1 on an error. Unlike fieldReader, it
// rejects varints of more than 64 bits. A sealed block would forward such a varint unchanged, and other protobuf libraries would then
// reject the block.
func strictField(data []byte, at int) (tag byte, number uint64, content []byte, next int) {
	if at+1 >= len(data) {
		return 0, 0, nil, -1
	}
	tag, number, next = data[at], uint64(data[at+1]), at+2
	if number >= 0x80 {
		var size int
		number, size = binary.Uvarint(data[at+1:])
		if size <= 0 {
			return 0, 0, nil, -1
		}
		next = at + 1 + size
	}
	if tag&7 != wireBytes {
		return tag, number, nil, next
	}
	if number > uint64(len(data)-next) {
		return 0, 0, nil, -1
	}
	return tag, 0, data[next : next+int(number)], next + int(number)
}
