package profileids

import (
	"encoding/binary"
	"fmt"
)

// decoder reads the numbers of untrusted bytes. It keeps its first error, and later values are meaningless.
type decoder struct {
	left []byte
	err  error
}

func (d *decoder) fail(what string) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s", ErrUnreadable, what)
	}
	d.left = nil
}

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.left)) {
		d.fail("unexpected end of data")
		return nil
	}
	taken := d.left[:n]
	d.left = d.left[n:]
	return taken
}

func (d *decoder) byte() byte { return byte(d.little(1)) }

// little decodes a little-endian number of at most 8 bytes.
func (d *decoder) little(bytes uint64) uint64 {
	taken := d.take(bytes)
	return unpack(taken, 0, 8*uint64(len(taken)))
}

// header decodes a struct of big-endian numbers.
func (d *decoder) header(into any) {
	_, _ = binary.Decode(d.take(uint64(binary.Size(into))), binary.BigEndian, into) // It fails only if take has.
}

func (d *decoder) unsigned() uint64 {
	n, size := binary.Uvarint(d.left)
	if size <= 0 {
		d.fail("invalid number")
		return 0
	}
	d.left = d.left[size:]
	return n
}

func (d *decoder) signed() int64 { return zigzag(d.unsigned()) }

func zigzag(n uint64) int64 { return int64(n>>1) ^ -int64(n&1) }

// at returns an element of a table. Positions have 32 bits, and deltas may have carried into the higher ones.
func (d *decoder) at(table []uint64, position uint64) uint64 {
	if int(uint32(position)) >= len(table) {
		d.fail("a series, symbol or sample is missing")
		return 0
	}
	return table[uint32(position)]
}

const (
	// deltaBlockMax limits the values in a block of deltas, so that sizes cannot overflow. Writers use 128.
	deltaBlockMax = 1 << 16
	// valuesMax limits the values of one page, and the functions of a dataset, because a few bytes can encode many.
	// Pyroscope's pages have about 130,000 at most.
	valuesMax = 1 << 22
)

// deltas decodes the next bytes in Parquet's encoding DELTA_BINARY_PACKED. They have the first value, and then blocks.
// A block has its smallest delta, the bit width of each of its miniblocks, and the miniblocks.
func (d *decoder) deltas(bytes uint32) []uint64 {
	if bytes == 0 {
		return nil
	}
	page := decoder{left: d.take(uint64(bytes))}
	perBlock, miniblocks, count, value := page.unsigned(), page.unsigned(), page.unsigned(), uint64(page.signed())
	divides := miniblocks > 0 && miniblocks <= perBlock && perBlock <= deltaBlockMax && perBlock%(8*miniblocks) == 0
	valid := divides && count <= valuesMax
	values := []uint64{value}
	for valid && uint64(len(values)) < count && page.err == nil {
		smallest, perMiniblock := uint64(page.signed()), perBlock/miniblocks
		for _, bits := range page.take(miniblocks) {
			if uint64(len(values)) >= count {
				break
			}
			packed := page.take(perMiniblock * uint64(bits) / 8)
			if valid = page.err == nil && bits <= 64; !valid {
				break
			}
			for n := range perMiniblock {
				value += smallest + unpack(packed, n*uint64(bits), uint64(bits))
				values = append(values, value)
			}
		}
	}
	if !valid || page.err != nil {
		d.fail("invalid deltas")
		return nil
	}
	return values[:count]
}

// unpack returns the number that starts at a bit offset. The least significant bit comes first.
func unpack(packed []byte, offset, bits uint64) (n uint64) {
	for done := uint64(0); done < bits; done += 8 - (offset+done)%8 {
		n |= uint64(packed[(offset+done)/8]>>((offset+done)%8)) << done
	}
	return n & (1<<bits - 1)
}
