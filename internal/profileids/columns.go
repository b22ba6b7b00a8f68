package profileids

import (
	"encoding/binary"
	"fmt"
)

// columns lists the columns that make up a Row, in the order of Pyroscope's files, with the size of a value in bytes.
var columns = [...]struct {
	name     string
	width    int64
	optional bool
}{{"ID", 16, false}, {"SeriesIndex", 4, true}, {"TotalValue", 8, true}, {"TimeNanos", 8, false}}

// readGroup calls found for each row of a row group. The parameter series holds the fingerprints by series index.
func (s *section) readGroup(group fields, series []uint64, found func(Row)) error {
	rows, chunks := group.number(groupRows), group.list(groupColumns)
	var values [len(columns)][]byte
	read := 0
	for i, c := range columns {
		column := columnNamed(chunks, c.name)
		if column == nil && c.optional {
			continue
		}
		var err error
		if values[i], err = s.column(column, rows, c.width); err != nil {
			return fmt.Errorf("column %s: %w", c.name, err)
		}
		read++
	}
	// A missing column is harmless only if the file has nothing else in which two rows could differ.
	if read < len(columns) && read < len(chunks) {
		return fmt.Errorf("%w: the column SeriesIndex or TotalValue is missing", ErrUnreadable)
	}
	ids, indexes, totals, times := values[0], values[1], values[2], values[3]
	for n := range rows {
		row := Row{ID: ID(ids[16*n:]), TimeNanos: binary.LittleEndian.Uint64(times[8*n:])}
		if totals != nil {
			row.Total = binary.LittleEndian.Uint64(totals[8*n:])
		}
		if indexes != nil {
			index := binary.LittleEndian.Uint32(indexes[4*n:])
			if uint64(index) >= uint64(len(series)) {
				return fmt.Errorf("%w: a row names series %d, but the index has %d", ErrUnreadable, index, len(series))
			}
			row.Series = series[index]
		}
		found(row)
	}
	return nil
}

func columnNamed(chunks []any, name string) fields {
	for _, chunk := range chunks {
		chunk, _ := chunk.(fields)
		column := chunk.group(chunkMetadata)
		if path := column.list(columnPath); len(path) == 1 {
			if text, _ := path[0].([]byte); string(text) == name {
				return column
			}
		}
	}
	return nil
}

// column returns the values of one column of a row group, in plain encoding.
func (s *section) column(column fields, rows, width int64) (values []byte, err error) {
	if column == nil || column.number(columnCodec) != 0 || column.number(columnDict) != 0 {
		return nil, fmt.Errorf("%w: the column is missing, compressed or dictionary-encoded", ErrUnreadable)
	}
	if column.number(columnBytes) > columnBytesMax || rows > columnBytesMax/width {
		return nil, fmt.Errorf("%w: the column is too large", ErrUnreadable)
	}
	pages, err := s.read(column.number(columnData), column.number(columnBytes))
	if err != nil {
		return nil, err
	}
	for rows > 0 {
		header, rest, err := decodeStruct(pages)
		if err != nil {
			return nil, fmt.Errorf("%w: a page: %w", ErrUnreadable, err)
		}
		kind, about, encoding := header.number(pageType), header.group(pageHeader), int16(pageEncoding)
		if kind == dataPageV2 {
			about, encoding = header.group(pageHeaderV2), pageEncodingV2
		}
		length, count := header.number(pageBytes), about.number(pageValues)
		valid := (kind == dataPage || kind == dataPageV2) && count > 0 && count <= rows && length >= 0 && length <= int64(len(rest))
		switch {
		case valid && about.number(encoding) == plain && length == count*width:
			values = append(values, rest[:length]...)
		case valid && about.number(encoding) == deltas && width <= 8:
			values, valid = appendDeltas(values, rest[:length], uint64(count), width)
		default:
			valid = false
		}
		if !valid {
			return nil, fmt.Errorf("%w: unsupported or invalid page (type %d, %d values in %d bytes)", ErrUnreadable, kind, count, length)
		}
		pages, rows = rest[length:], rows-count
	}
	return values, nil
}

// deltaBlockMax limits the values in a block of deltas, so that sizes cannot overflow. Writers use 128.
const deltaBlockMax = 1 << 16

// appendDeltas decodes a page in Parquet's encoding DELTA_BINARY_PACKED, and appends its values in plain encoding. The page has the first
// value, and then blocks. A block has its smallest delta, the bit width of each of its miniblocks, and the miniblocks.
func appendDeltas(values, page []byte, count uint64, width int64) (_ []byte, valid bool) {
	d := decoder{left: page}
	perBlock, miniblocks, declared, value := d.unsigned(), d.unsigned(), d.unsigned(), uint64(d.signed())
	if declared != count || miniblocks == 0 || miniblocks > perBlock || perBlock > deltaBlockMax || perBlock%(8*miniblocks) != 0 {
		return nil, false
	}
	emit := func() {
		values = binary.LittleEndian.AppendUint64(values, value)[:int64(len(values))+width]
		count--
	}
	emit()
	for perMiniblock := perBlock / miniblocks; count > 0 && d.err == nil; {
		smallest := uint64(d.signed())
		for _, bits := range d.take(miniblocks) {
			if count == 0 {
				break
			}
			packed := d.take(perMiniblock * uint64(bits) / 8)
			if d.err != nil || bits > 64 {
				return nil, false
			}
			for n := range min(count, perMiniblock) {
				value += smallest + unpack(packed, n*uint64(bits), uint64(bits))
				emit()
			}
		}
	}
	return values, d.err == nil
}

// unpack returns the number that starts at a bit offset. The least significant bit comes first.
func unpack(packed []byte, offset, bits uint64) (n uint64) {
	for done := uint64(0); done < bits; done += 8 - (offset+done)%8 {
		n |= uint64(packed[(offset+done)/8]>>((offset+done)%8)) << done
	}
	return n & (1<<bits - 1)
}
