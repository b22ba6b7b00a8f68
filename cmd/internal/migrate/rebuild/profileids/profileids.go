// Package profileids tells which profiles a block's object holds. Each push of a profile
// gets an id, which stays with it through all compactions: so two blocks have a profile in
// common if, and only if, they were made of the same segment, or somebody pushed it twice.
//
//	dataset: │ profiles, a Parquet file │ index │ symbols │
//	               └ column "ID": 16 bytes for each row
//
// The package reads that one column, as Pyroscope writes it: plain and not compressed.
// Anything else is ErrUnreadable, and nothing is said of the block.
package profileids

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// ErrUnreadable is returned for datasets whose profiles are not as this package knows them.
var ErrUnreadable = errors.New("the ids of its profiles cannot be read")

// ID names a push of a profile. It may stand in several rows, one for each type of the
// profile's samples.
type ID [16]byte

// Ranger reads a part of an object, as objects.Bucket does.
type Ranger interface {
	GetRange(ctx context.Context, name string, offset, length int64) (content []byte, size int64, err error)
}

const (
	// A section of profiles that is not longer is read at once, of others the end first.
	wholeBytes = 256 << 10
	// Bounds of what is kept of a dataset at a time: Parquet's footer, and the column in a
	// group of rows.
	footerBytesMax = 64 << 20
	columnBytesMax = 256 << 20
)

// Has tells whether a dataset has profiles: others index them.
func Has(dataset *metastorev1.Dataset) bool {
	return dataset.GetFormat() == 0 && len(dataset.GetTableOfContents()) == 3
}

// Read returns the ids in a dataset of an object, one for each row.
func Read(ctx context.Context, bucket Ranger, name string, dataset *metastorev1.Dataset) ([]ID, error) {
	if !Has(dataset) || dataset.TableOfContents[1] < dataset.TableOfContents[0] || int64(dataset.TableOfContents[1]) < 0 {
		return nil, fmt.Errorf("%w: a dataset of format %d with %d sections", ErrUnreadable, dataset.GetFormat(), len(dataset.GetTableOfContents()))
	}
	s := &section{ctx: ctx, bucket: bucket, name: name, start: int64(dataset.TableOfContents[0]), end: int64(dataset.TableOfContents[1])}
	footer, err := s.footer()
	if err != nil {
		return nil, err
	}
	var ids []ID
	for _, group := range footer.list(footerRowGroups) {
		group, _ := group.(fields)
		pages, err := s.column(group)
		if err == nil {
			ids, err = appendPages(ids, pages, group.number(groupRows))
		}
		if err == nil && int64(len(ids)) > s.size()/int64(len(ID{})) {
			err = fmt.Errorf("%w: groups of rows share pages", ErrUnreadable)
		}
		if err != nil {
			return nil, err
		}
	}
	if rows := footer.number(footerRows); int64(len(ids)) != rows {
		return nil, fmt.Errorf("%w: %d ids in %d rows", ErrUnreadable, len(ids), rows)
	}
	return ids, nil
}

// section is the Parquet file within an object.
type section struct {
	ctx        context.Context
	bucket     Ranger
	name       string
	start, end int64
	// What was read of its end.
	tail []byte
}

func (s *section) size() int64 { return s.end - s.start }

// read returns bytes of the section, counted from its start.
func (s *section) read(offset, length int64) ([]byte, error) {
	if offset < 0 || length <= 0 || offset > s.size() || length > s.size()-offset {
		return nil, fmt.Errorf("%w: %d bytes from %d on of %d", ErrUnreadable, length, offset, s.size())
	}
	if had := s.size() - int64(len(s.tail)); offset >= had {
		return s.tail[offset-had:][:length], nil
	}
	content, _, err := s.bucket.GetRange(s.ctx, s.name, s.start+offset, length)
	if err == nil && int64(len(content)) != length {
		err = fmt.Errorf("%w: the object ends within them", ErrUnreadable)
	}
	return content, err
}

// Fields of Parquet's metadata that matter.
const (
	footerRows      = 3
	footerRowGroups = 4
	groupColumns    = 1
	groupRows       = 3
	chunkMetadata   = 3
	columnPath      = 3
	columnCodec     = 4
	columnBytes     = 7
	columnData      = 9
	columnDict      = 11
	pageType        = 1
	pageBytes       = 3
	pageHeader      = 5
	pageHeaderV2    = 8
	pageValues      = 1
	pageEncoding    = 2
	pageEncodingV2  = 4
)

const (
	magic = "PAR1"
	// Pages of data, of both versions.
	dataPage, dataPageV2 = 0, 3
)

func (s *section) footer() (fields, error) {
	size := s.size()
	tail, err := s.read(max(0, size-wholeBytes), min(size, wholeBytes))
	if err != nil {
		return nil, err
	}
	s.tail = tail
	if len(tail) < 8 || string(tail[len(tail)-4:]) != magic {
		return nil, fmt.Errorf("%w: its profiles are no Parquet file", ErrUnreadable)
	}
	length := int64(binary.LittleEndian.Uint32(tail[len(tail)-8:]))
	if length > footerBytesMax {
		return nil, fmt.Errorf("%w: a footer of %d bytes", ErrUnreadable, length)
	}
	encoded, err := s.read(size-8-length, length)
	if err != nil {
		return nil, err
	}
	footer, _, err := decodeStruct(encoded)
	if err != nil {
		return nil, fmt.Errorf("%w: its footer: %w", ErrUnreadable, err)
	}
	return footer, nil
}

// column reads the pages of the column of ids in a group of rows.
func (s *section) column(group fields) ([]byte, error) {
	for _, chunk := range group.list(groupColumns) {
		chunk, _ := chunk.(fields)
		column := chunk.group(chunkMetadata)
		path := column.list(columnPath)
		if len(path) != 1 {
			continue
		}
		if name, _ := path[0].([]byte); string(name) != "ID" {
			continue
		}
		if codec, dictionary := column.number(columnCodec), column.number(columnDict); codec != 0 || dictionary != 0 {
			return nil, fmt.Errorf("%w: they are compressed (%d), or in a dictionary", ErrUnreadable, codec)
		}
		if n := column.number(columnBytes); n > columnBytesMax {
			return nil, fmt.Errorf("%w: they take %d bytes", ErrUnreadable, n)
		}
		return s.read(column.number(columnData), column.number(columnBytes))
	}
	return nil, fmt.Errorf("%w: there is no column ID", ErrUnreadable)
}

// appendPages appends the ids of a group of rows.
func appendPages(ids []ID, pages []byte, rows int64) ([]ID, error) {
	for rows > 0 {
		header, rest, err := decodeStruct(pages)
		if err != nil {
			return nil, fmt.Errorf("%w: a page: %w", ErrUnreadable, err)
		}
		about, encoding := header.group(pageHeader), int16(pageEncoding)
		if header.number(pageType) == dataPageV2 {
			about, encoding = header.group(pageHeaderV2), pageEncodingV2
		}
		length, values := header.number(pageBytes), about.number(pageValues)
		kind := header.number(pageType)
		if kind != dataPage && kind != dataPageV2 || about.number(encoding) != 0 || values <= 0 || values > rows ||
			length != values*int64(len(ID{})) || length > int64(len(rest)) {
			return nil, fmt.Errorf("%w: a page of type %d with %d values in %d bytes", ErrUnreadable, kind, values, length)
		}
		for at := int64(0); at < length; at += int64(len(ID{})) {
			ids = append(ids, ID(rest[at:]))
		}
		pages, rows = rest[length:], rows-values
	}
	return ids, nil
}
