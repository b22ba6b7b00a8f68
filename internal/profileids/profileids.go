// Package profileids reads what identifies the profiles in a block's object: their id, series, time and total value,
// and on request a digest of their contents. Compaction changes none of these.
//
//	dataset: │ profiles, a Parquet file │ index │ symbols │
//	               │                        │       └ the frames of each stack trace, only for the contents
//	               │                        └ the fingerprint of each series
//	               └ columns ID, SeriesIndex, TotalValue and TimeNanos; for the contents, StacktraceID and Value
//
// The package reads these only in the form that Pyroscope 2.2 to 2.5 write: without compression and dictionaries.
// Anything else returns ErrUnreadable.
package profileids

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// ErrUnreadable is returned for a dataset whose profiles are not in the expected format.
var ErrUnreadable = errors.New("the dataset's profiles cannot be read")

// ID is the id of a pushed profile. A push has one row for each of its series.
type ID [16]byte

// Random reports whether the id is a UUID of version 4, as Pyroscope makes for each push by default. Different pushes
// may share any other id: with profile_id_deterministic it is a hash of the labels and the time, of version 8.
func (id ID) Random() bool { return id[6]>>4 == 4 }

// Row describes one profile of one series.
type Row struct {
	ID ID
	// Series is the fingerprint of the series' labels, which include the profile type.
	Series uint64
	// TimeNanos is the time that the client gave, and Total is the sum of the samples' values.
	TimeNanos, Total uint64
	// Content is a digest of the samples: their values, and the frames of their stack traces. It does not depend on
	// their order or numbering, and is valid only in this process. It is zero if the contents were not read.
	Content uint64
}

// Ranger reads a part of an object, as objects.Bucket does.
type Ranger interface {
	GetRange(ctx context.Context, name string, offset, length int64) (content []byte, size int64, err error)
}

const (
	// A profiles section of up to wholeBytes is read in one request. For a larger section, the first request reads its last wholeBytes.
	wholeBytes = 256 << 10
	// These limit the memory used for one dataset: the Parquet footer, one column of one row group, the index and
	// the symbols.
	footerBytesMax  = 64 << 20
	columnBytesMax  = 256 << 20
	indexBytesMax   = 256 << 20
	symbolsBytesMax = 256 << 20
)

// Has reports whether a dataset contains profiles. Other datasets are only indexes.
func Has(dataset *metastorev1.Dataset) bool {
	return dataset.GetFormat() == 0 && len(dataset.GetTableOfContents()) == 3
}

// Each calls found for each row of a dataset in an object. After an error the rows so far are meaningless. The
// contents take most of a dataset's bytes, and at least one more request.
func Each(
	ctx context.Context, bucket Ranger, name string, dataset *metastorev1.Dataset, withContents bool, found func(Row),
) error {
	toc := dataset.GetTableOfContents()
	if !Has(dataset) || !slices.IsSorted(toc) || int64(toc[2]) < 0 || toc[2]-toc[1] > indexBytesMax {
		return fmt.Errorf("%w: unsupported or invalid dataset (format %d, %d sections)", ErrUnreadable, dataset.GetFormat(), len(toc))
	}
	s := &section{ctx: ctx, bucket: bucket, name: name, start: int64(toc[0]), size: int64(toc[1] - toc[0])}
	// The index follows the Parquet file, so one request gets both it and the file's footer.
	tailBytes := min(s.size, wholeBytes)
	tail, err := s.get(s.size-tailBytes, tailBytes+int64(toc[2]-toc[1]))
	if err != nil {
		return err
	}
	s.tail = tail[:tailBytes]
	if s.series, err = fingerprints(tail[tailBytes:]); err != nil {
		return err
	}
	if withContents {
		if s.stacks, err = s.readStacks(toc[2]-toc[0], dataset.GetSize()); err != nil {
			return err
		}
	}
	footer, err := s.footer()
	if err != nil {
		return err
	}
	rows := int64(0)
	for _, group := range footer.list(footerRowGroups) {
		group, _ := group.(fields)
		n := group.number(groupRows)
		if n < 0 || n > s.size/int64(len(ID{}))-rows {
			return fmt.Errorf("%w: the Parquet row groups declare more rows than the file can hold", ErrUnreadable)
		}
		rows += n
		if err := s.readGroup(group, withContents, found); err != nil {
			return err
		}
	}
	if declared := footer[footerRows]; declared != rows {
		return fmt.Errorf("%w: found %d rows, but the footer declares %v", ErrUnreadable, rows, declared)
	}
	return nil
}

// section is the Parquet file within an object.
type section struct {
	ctx         context.Context
	bucket      Ranger
	name        string
	start, size int64
	// tail caches the end of the section. ahead caches the bytes that were read ahead, which start at the offset aheadAt.
	tail, ahead []byte
	aheadAt     int64
	// series and stacks have the fingerprints and digests that the rows refer to by position.
	series, stacks []uint64
}

// read returns bytes of the section, counted from its start. It reads ahead, because the small columns follow the ID column.
func (s *section) read(offset, length int64) (content []byte, err error) {
	if offset < 0 || length < 0 || offset > s.size || length > s.size-offset {
		return nil, fmt.Errorf("%w: %d bytes at offset %d are not within the section of %d bytes", ErrUnreadable, length, offset, s.size)
	}
	if tailAt := s.size - int64(len(s.tail)); offset >= tailAt {
		return s.tail[offset-tailAt:][:length], nil
	}
	if offset < s.aheadAt || offset+length > s.aheadAt+int64(len(s.ahead)) {
		s.aheadAt = offset
		if s.ahead, err = s.get(offset, min(length+length/2, s.size-offset)); err != nil {
			return nil, err
		}
	}
	return s.ahead[offset-s.aheadAt:][:length], nil
}

func (s *section) get(offset, length int64) ([]byte, error) {
	if length == 0 {
		return nil, fmt.Errorf("%w: the dataset is empty", ErrUnreadable)
	}
	content, _, err := s.bucket.GetRange(s.ctx, s.name, s.start+offset, length)
	if err == nil && int64(len(content)) != length {
		err = fmt.Errorf("%w: the object is truncated", ErrUnreadable)
	}
	return content, err
}

// These are the Thrift field numbers of the Parquet metadata that this package uses.
const (
	footerRows          = 3
	footerRowGroups     = 4
	groupColumns        = 1
	groupRows           = 3
	chunkMetadata       = 3
	columnPath          = 3
	columnCodec         = 4
	columnBytes         = 7
	columnData          = 9
	columnDict          = 11
	pageBytes           = 3
	pageChecksum        = 4
	pageHeaderV2        = 8
	pageEncoding        = 4
	pageDefinitionBytes = 5
	pageRepetitionBytes = 6
)

const (
	magic = "PAR1"
	// These are the encodings PLAIN and DELTA_BINARY_PACKED.
	plain, deltas = 0, 5
)

func (s *section) footer() (fields, error) {
	tail := s.tail
	if len(tail) < 8 || string(tail[len(tail)-4:]) != magic {
		return nil, fmt.Errorf("%w: the profile section is not a Parquet file", ErrUnreadable)
	}
	length := int64(binary.LittleEndian.Uint32(tail[len(tail)-8:]))
	if length > footerBytesMax {
		return nil, fmt.Errorf("%w: the Parquet footer is too large (%d bytes)", ErrUnreadable, length)
	}
	encoded, err := s.read(s.size-8-length, length)
	if err != nil {
		return nil, err
	}
	d := decoder{left: encoded}
	footer := d.structure(0)
	return footer, d.err
}
