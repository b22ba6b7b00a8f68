// Package profileids reads the ids of the profiles in a block's object. Each pushed profile gets an id, which it keeps through
// all compactions. So two blocks share a profile only if they were made from the same segment, or a client pushed the profile
// twice.
//
//	dataset: │ profiles, a Parquet file │ index │ symbols │
//	               └ column "ID": 16 bytes for each row
//
// The package reads only that column, and only in the form that Pyroscope writes: plain encoding, without compression. Anything
// else returns ErrUnreadable.
package profileids

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// ErrUnreadable is returned for a dataset whose profiles are not in the expected format.
var ErrUnreadable = errors.New("the ids of the dataset's profiles cannot be read")

// ID identifies a pushed profile. It may occur in several rows, one for each sample type.
type ID [16]byte

// Ranger reads a part of an object, as objects.Bucket does.
type Ranger interface {
	GetRange(ctx context.Context, name string, offset, length int64) (content []byte, size int64, err error)
}

const (
	// A profiles section of up to wholeBytes is read in one request. For a larger section, the first request reads its last wholeBytes.
	wholeBytes = 256 << 10
	// These limit the memory used for one dataset: the Parquet footer, and the ID column of one row group.
	footerBytesMax = 64 << 20
	columnBytesMax = 256 << 20
)

// Has reports whether a dataset contains profiles. Other datasets are only indexes.
func Has(dataset *metastorev1.Dataset) bool {
	return dataset.GetFormat() == 0 && len(dataset.GetTableOfContents()) == 3
}

// Read returns the ids in a dataset of an object, one for each row.
func Read(ctx context.Context, bucket Ranger, name string, dataset *metastorev1.Dataset) ([]ID, error) {
	if !Has(dataset) || dataset.TableOfContents[1] < dataset.TableOfContents[0] || int64(dataset.TableOfContents[1]) < 0 {
		return nil, fmt.Errorf("%w: unsupported or invalid dataset (format %d, %d sections)",
			ErrUnreadable, dataset.GetFormat(), len(dataset.GetTableOfContents()))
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
			err = fmt.Errorf("%w: Parquet row groups overlap", ErrUnreadable)
		}
		if err != nil {
			return nil, err
		}
	}
	if rows := footer.number(footerRows); int64(len(ids)) != rows {
		return nil, fmt.Errorf("%w: found %d ids, but the footer declares %d rows", ErrUnreadable, len(ids), rows)
	}
	return ids, nil
}

// section is the Parquet file within an object.
type section struct {
	ctx        context.Context
	bucket     Ranger
	name       string
	start, end int64
	// tail caches the end of the section.
	tail []byte
}

func (s *section) size() int64 { return s.end - s.start }

// read returns bytes of the section, counted from its start.
func (s *section) read(offset, length int64) ([]byte, error) {
	if offset < 0 || length <= 0 || offset > s.size() || length > s.size()-offset {
		return nil, fmt.Errorf("%w: %d bytes at offset %d are not within the section of %d bytes", ErrUnreadable, length, offset, s.size())
	}
	if had := s.size() - int64(len(s.tail)); offset >= had {
		return s.tail[offset-had:][:length], nil
	}
	content, _, err := s.bucket.GetRange(s.ctx, s.name, s.start+offset, length)
	if err == nil && int64(len(content)) != length {
		err = fmt.Errorf("%w: the object is truncated", ErrUnreadable)
	}
	return content, err
}

// These are the Thrift field numbers of the Parquet metadata that this package uses.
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
	// These are the page types of version 1 and version 2 data pages.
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
		return nil, fmt.Errorf("%w: the profile section is not a Parquet file", ErrUnreadable)
	}
	length := int64(binary.LittleEndian.Uint32(tail[len(tail)-8:]))
	if length > footerBytesMax {
		return nil, fmt.Errorf("%w: the Parquet footer is too large (%d bytes)", ErrUnreadable, length)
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

// column reads the pages of the ID column in a row group.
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
			return nil, fmt.Errorf("%w: the ID column is compressed (codec %d) or dictionary-encoded", ErrUnreadable, codec)
		}
		if n := column.number(columnBytes); n > columnBytesMax {
			return nil, fmt.Errorf("%w: the ID column is too large (%d bytes)", ErrUnreadable, n)
		}
		return s.read(column.number(columnData), column.number(columnBytes))
	}
	return nil, fmt.Errorf("%w: there is no ID column", ErrUnreadable)
}

// appendPages appends the ids in the pages of one row group.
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
			return nil, fmt.Errorf("%w: unsupported or invalid page (type %d, %d values in %d bytes)", ErrUnreadable, kind, values, length)
		}
		for at := int64(0); at < length; at += int64(len(ID{})) {
			ids = append(ids, ID(rest[at:]))
		}
		pages, rows = rest[length:], rows-values
	}
	return ids, nil
}
