package profileids

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// columns lists the columns that make up a Row. The last sampleColumns are needed only for its Content.
var columns = [...]string{"ID", "SeriesIndex", "TotalValue", "TimeNanos", "StacktraceID", "Value"}

const sampleColumns = 2

// readGroup calls found for each row of a row group.
//
// The samples of all rows follow each other in two columns. Pyroscope stores only positive values, so a row's samples
// end where they add up to its total. With the totals 5 and 2, the values 3, 2, 2 are those of two rows: 3, 2 and 2.
func (s *section) readGroup(group fields, withContents bool, found func(Row)) (err error) {
	var all [len(columns)]column
	for i, name := range columns {
		if withContents || i < len(columns)-sampleColumns {
			if all[i].left, err = s.pages(group.list(groupColumns), name); err != nil {
				return fmt.Errorf("column %s: %w", name, err)
			}
		}
	}
	ids, indexes, totals, times, stacks, values := &all[0], &all[1], &all[2], &all[3], &all[4], &all[5]
	for range group.number(groupRows) {
		row := Row{Series: indexes.at(s.series, indexes.next()), Total: totals.next(), TimeNanos: times.next()}
		binary.LittleEndian.PutUint64(row.ID[:], ids.next())
		binary.LittleEndian.PutUint64(row.ID[8:], ids.next())
		if withContents {
			row.Content = 1 // Zero means unknown.
			for rest := row.Total; rest != 0 && values.err == nil; {
				value := values.next()
				row.Content += mix(stacks.at(s.stacks, stacks.next()), value)
				rest -= value
			}
		}
		found(row)
	}
	for i, c := range all {
		if len(c.values)+len(c.left) > 0 {
			c.fail("there are more values than the rows need")
		}
		if c.err != nil {
			return fmt.Errorf("column %s: %w", columns[i], c.err)
		}
	}
	return nil
}

// pages returns the encoded pages of the first column whose path ends with a name.
func (s *section) pages(chunks []any, name string) ([]byte, error) {
	for _, chunk := range chunks {
		chunk, _ := chunk.(fields)
		column := chunk.group(chunkMetadata)
		var last []byte
		for _, part := range column.list(columnPath) {
			last, _ = part.([]byte)
		}
		supported := column.number(columnCodec) == 0 && column.number(columnDict) == 0
		if string(last) == name && supported && column.number(columnBytes) <= columnBytesMax {
			return s.read(column.number(columnData), column.number(columnBytes))
		}
	}
	return nil, fmt.Errorf("%w: the column is missing, compressed, dictionary-encoded or too large", ErrUnreadable)
}

// column decodes the pages of a column one at a time, because the samples of a row group can take gigabytes.
type column struct {
	decoder
	// values is the rest of the current page. An id takes two elements.
	values []uint64
}

func (c *column) next() uint64 {
	if len(c.values) == 0 {
		c.values = c.nextPage()
	}
	if len(c.values) == 0 {
		c.fail("a page is missing, unsupported or corrupt")
		return 0
	}
	value := c.values[0]
	c.values = c.values[1:]
	return value
}

// nextPage returns the values of the next page, or none unless it is an intact data page of version 2.
func (c *column) nextPage() (values []uint64) {
	header := c.structure(0)
	about, page := header.group(pageHeaderV2), decoder{left: c.take(uint64(header.number(pageBytes)))}
	checksum := uint32(header.number(pageChecksum)) // It is optional.
	if about == nil || checksum != 0 && checksum != crc32.ChecksumIEEE(page.left) {
		return nil
	}
	switch about.number(pageEncoding) {
	case plain:
		for len(page.left) > 0 {
			values = append(values, page.little(8))
		}
	case deltas:
		page.take(uint64(about.number(pageDefinitionBytes) + about.number(pageRepetitionBytes)))
		values = page.deltas(uint32(len(page.left)))
	}
	return values
}
