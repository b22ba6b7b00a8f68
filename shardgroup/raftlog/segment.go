package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// segment is a file of the journal. It has its full size before the first record comes, so a
// sync allocates nothing. Behind the last record are zeros, or records of the file's
// earlier uses.
//
//	record = mark (8) length of the body (4) CRC-32C of the body (4) body
//
// The mark is another in each segment, and no entry can know it: see journal.markOf.
type segment struct {
	number uint64
	mark   uint64
	path   string
	file   vfs.File
	size   int
}

const (
	headerBytes = 16
	// Writes end with a page, or the kernel would first read the rest of it from the disk.
	pageBytes = 4 << 10
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	// ErrDamaged is wrapped by errors about a journal that does not hold what was written.
	ErrDamaged = errors.New("the Raft log is damaged")
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// damaged words what is wrong with a file of the journal. The node adds the way out, which depends on who has read it.
func damaged(path, format string, args ...any) error {
	return fmt.Errorf("%w: %s: %s", ErrDamaged, path, fmt.Sprintf(format, args...))
}

// write fills in the header of a record, and writes it without a sync. It uses what the slice
// has room for.
//
// Zeros follow it, also in the whole place of the next header. That may lie on two pages, of which a
// crash leaves one unwritten: the new mark would get length, checksum and body of an old record.
func (s *segment) write(offset int, record []byte) error {
	body := record[headerBytes:]
	binary.BigEndian.PutUint64(record, s.mark)
	binary.BigEndian.PutUint32(record[8:], uint32(len(body)))
	binary.BigEndian.PutUint32(record[12:], checksum(body))
	end := offset + len(record)
	zeros := headerBytes + -(end+headerBytes)&(pageBytes-1)
	padded := append(record, make([]byte, min(zeros, s.size-end))...)
	_, err := s.file.WriteAt(padded, int64(offset))
	return err
}

// read fills a slice.
func (s *segment) read(into []byte, offset int) error {
	if n, err := s.file.ReadAt(into, int64(offset)); n < len(into) {
		if errors.Is(err, io.EOF) {
			return damaged(s.path, "it ends before byte %d", offset+len(into))
		}
		return err
	}
	return nil
}

// recordAt returns the record that the data begins with, nil unless it is whole.
func (s *segment) recordAt(data []byte) []byte {
	if len(data) < headerBytes || binary.BigEndian.Uint64(data) != s.mark {
		return nil
	}
	length := headerBytes + int64(binary.BigEndian.Uint32(data[8:]))
	if length == headerBytes || length > int64(len(data)) || checksum(data[headerBytes:length]) != binary.BigEndian.Uint32(data[12:]) {
		return nil
	}
	return data[:length:length]
}

// recordIn tells whether a whole record begins anywhere in the data. A mark alone says nothing: a torn
// record can make one of an old mark.
func (s *segment) recordIn(data []byte) bool {
	mark := binary.BigEndian.AppendUint64(nil, s.mark)
	for at := bytes.Index(data, mark); at >= 0; at = bytes.Index(data, mark) {
		if s.recordAt(data[at:]) != nil {
			return true
		}
		data = data[at+1:]
	}
	return false
}

// replay shows the bodies of the records from an offset on, and returns where they end. They
// are durable then.
//
// A record is written only once the one before it, or the seal that leads to it, is durable. So
// a crash can tear the last one alone. If a record lies behind the end, one before it was damaged, or a seal is lost.
func (s *segment) replay(from int, visit func(offset int, body []byte) error) (end int, err error) {
	rest := make([]byte, s.size-from)
	if err := s.read(rest, from); err != nil {
		return 0, err
	}
	var last []byte
	end = from
	for record := s.recordAt(rest); record != nil; record = s.recordAt(rest) {
		if err := visit(end+headerBytes, record[headerBytes:]); err != nil {
			return 0, err
		}
		last, rest, end = record, rest[len(record):], end+len(record)
	}
	if s.recordIn(rest) {
		return 0, damaged(s.path, "records follow byte %d, but the one there cannot be read, or the store beside it has lost a write", end)
	}
	if last == nil {
		// Whatever is there, the next header needs zeros: see write.
		_, err := s.file.WriteAt(make([]byte, min(headerBytes, len(rest))), int64(end))
		return end, errors.Join(err, s.file.SyncData())
	}
	// Its sync may have failed. Then the kernel shows it, but would never write it.
	return end, errors.Join(s.write(end-len(last), last), s.file.SyncData())
}
