package raftlog

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// journalSizes are those of the first segment, of the largest, and of all together.
type journalSizes struct{ first, segment, all int }

// All is what five rounds of snapshot records write, and some more: so long an entry is usually kept.
var defaultSizes = journalSizes{first: 2 << 20, segment: 16 << 20, all: 384 << 20}

// journal is the files that saves are appended to.
type journal struct {
	fs    vfs.FS
	dir   string
	sizes journalSizes
	salt  uint64
	// Their numbers ascend. The last one is written to, at the end.
	segments []*segment
	end      int
	// The next one, if it is ready.
	spare *segment
}

const segmentSuffix = ".journal"

func (j *journal) pathOf(number uint64) string {
	return j.fs.PathJoin(j.dir, fmt.Sprintf("%010d%s", number, segmentSuffix))
}

// markOf returns what a segment's records begin with. The salt is random: users' text in the records of a
// file's last use cannot look like a record.
func (j *journal) markOf(number uint64) uint64 { return j.salt + number }

// active returns the segment that is written to, nil if there is none.
func (j *journal) active() *segment {
	if len(j.segments) == 0 {
		return nil
	}
	return j.segments[len(j.segments)-1]
}

// segment returns nil if there is none of the number.
func (j *journal) segment(number uint64) *segment {
	if i := slices.IndexFunc(j.segments, func(s *segment) bool { return s.number == number }); i >= 0 {
		return j.segments[i]
	}
	return nil
}

// lacks returns a place that no segment has, if there is one.
func (j *journal) lacks(all places) (place, bool) {
	for len(all) > 0 {
		in := all.upTo(all[0].segment)
		last := in[len(in)-1]
		if s := j.segment(last.segment); s == nil || int(last.offset)+int(last.size) > s.size {
			return last, true
		}
		all = all[len(in):]
	}
	return place{}, false
}

// room is what the active segment has left.
func (j *journal) room() int {
	if s := j.active(); s != nil {
		return s.size - j.end
	}
	return 0
}

// wantsSpare tells whether it is time to make one.
func (j *journal) wantsSpare() bool {
	return j.spare == nil && (j.active() == nil || j.room() < j.active().size/2)
}

// next returns the number and size of the next segment. Sizes double, so that small nodes stay small.
func (j *journal) next() (number uint64, size int) {
	if s := j.active(); s != nil {
		return s.number + 1, min(max(2*s.size, j.sizes.first), j.sizes.segment)
	}
	return 1, j.sizes.first
}

// bytes is the size of all files.
func (j *journal) bytes() (sum int) {
	for _, s := range j.files() {
		sum += s.size
	}
	return sum
}

func (j *journal) files() []*segment {
	if j.spare == nil {
		return j.segments
	}
	return append(slices.Clip(j.segments), j.spare)
}

// leaveGap moves the end on, for a seal. A start that does not find the seal stops at the gap, and sees the records behind it.
// The next header lies within one sector of the disk, so it cannot be torn.
func (j *journal) leaveGap() {
	j.end = min((j.end/headerBytes+1)*headerBytes, j.active().size)
}

// position is the row that tells where the journal ends: salt, segment, its size, offset.
func (j *journal) position() []byte {
	var row []byte
	for _, word := range []uint64{j.salt, j.active().number, uint64(j.active().size), uint64(j.end)} {
		row = binary.BigEndian.AppendUint64(row, word)
	}
	return row
}

// open takes the segments up to a stored position, nil for none. Later ones were spares.
func (j *journal) open(position []byte) error {
	var last, size uint64
	word := func(i int) uint64 { return binary.BigEndian.Uint64(position[8*i:]) }
	switch len(position) {
	case 0:
		var salt [8]byte
		_, _ = rand.Read(salt[:]) // it never fails
		j.salt = binary.BigEndian.Uint64(salt[:])
	case 4 * 8:
		j.salt, last, size, j.end = word(0), word(1), word(2), int(word(3))
	default:
		return damaged(j.dir, "the position in it is stored as %x", position)
	}
	names, err := j.fs.List(j.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var numbers []uint64
	for _, name := range names {
		digits, ours := strings.CutSuffix(name, segmentSuffix)
		if number, err := strconv.ParseUint(digits, 10, 64); ours && err == nil {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	if last > 0 && !slices.Contains(numbers, last) {
		return damaged(j.pathOf(last), "it is missing")
	}
	if len(numbers) > 0 && numbers[len(numbers)-1] > last+1 {
		return damaged(j.pathOf(numbers[len(numbers)-1]), "it is younger than the store beside it")
	}
	for _, number := range numbers {
		s, err := j.openSegment(number)
		if err != nil {
			return err
		}
		if number > last {
			return j.dropSpare(s, last == 0)
		}
		j.segments = append(j.segments, s)
		if number == last && s.size != int(size) {
			return damaged(s.path, "it has %d bytes instead of %d", s.size, size)
		}
	}
	return nil
}

// dropSpare removes a segment that the position does not reach, as it may be half made. If it has a record, the seal
// that began it was lost. Without any position the salt is lost, too, but the first spare has only zeros.
func (j *journal) dropSpare(s *segment, first bool) error {
	content := make([]byte, s.size)
	err := s.read(content, 0)
	if s.recordIn(content) || first && slices.ContainsFunc(content, func(b byte) bool { return b != 0 }) {
		err = damaged(s.path, "it is younger than the store beside it")
	}
	if err == nil {
		err = j.fs.Remove(s.path)
	}
	return errors.Join(err, s.file.Close())
}

func (j *journal) openSegment(number uint64) (*segment, error) {
	s := &segment{number: number, mark: j.markOf(number), path: j.pathOf(number)}
	var err error
	if s.file, err = j.fs.OpenReadWrite(s.path, vfs.WriteCategoryUnspecified); err != nil {
		return nil, err
	}
	info, err := s.file.Stat()
	if err != nil {
		return nil, errors.Join(err, s.file.Close())
	}
	s.size = int(info.Size())
	return s, nil
}

// Zeros are written in small pieces, as the kernel may keep each as one page, and synced in steps,
// for which saves have to wait.
const fillBytes, fillStep = 16 << 10, 512 << 10

// create makes a segment of zeros, durably, and calls rest after each step. Like recycle, it leaves the list of segments alone.
func (j *journal) create(number uint64, size int, rest func()) (*segment, error) {
	if err := errors.Join(j.fs.MkdirAll(j.dir, 0o755), j.syncDir(j.fs.PathDir(j.dir))); err != nil {
		return nil, err
	}
	s, err := j.openSegment(number)
	if err != nil {
		return nil, err
	}
	zeros := make([]byte, fillBytes)
	for at := 0; at < size && err == nil; at += fillBytes {
		if _, err = s.file.WriteAt(zeros[:min(fillBytes, size-at)], int64(at)); err == nil && (at+fillBytes)%fillStep == 0 {
			err = s.file.SyncData()
			rest()
		}
	}
	if err == nil {
		err = errors.Join(s.file.Sync(), j.syncDir(j.dir))
	}
	if err != nil {
		return nil, errors.Join(err, s.file.Close(), j.fs.Remove(s.path))
	}
	s.size = size
	return s, nil
}

// recycle makes a segment of one that nothing refers to any more. If that has another size it is removed, and
// there is none. After a failure it may be repeated.
func (j *journal) recycle(old *segment, number uint64, size int) (*segment, error) {
	if old.size != size {
		if err := j.fs.Remove(old.path); err != nil {
			return nil, err
		}
		_ = old.file.Close() // nothing of it is needed
		return nil, nil
	}
	if path := j.pathOf(number); old.path != path {
		if err := j.fs.Rename(old.path, path); err != nil {
			return nil, err
		}
		old.path = path
	}
	if err := j.syncDir(j.dir); err != nil {
		return nil, err
	}
	return &segment{number: number, mark: j.markOf(number), path: old.path, file: old.file, size: old.size}, nil
}

func (j *journal) syncDir(path string) error {
	dir, err := j.fs.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (j *journal) close() (err error) {
	for _, s := range j.files() {
		err = errors.Join(err, s.file.Close())
	}
	return err
}
