package pyroscopedb

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"

	"github.com/klauspost/compress/zstd"
)

// Files of a snapshot.
const (
	metaFile  = "meta.json"
	stateFile = "state.bin"
)

// ErrSnapshot means that a directory holds no snapshot that can be used.
var ErrSnapshot = errors.New("not a usable snapshot")

var zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}

// zstdWindowMax limits the decoder's window. It is larger than the window that encoders use by default.
const zstdWindowMax = 128 << 20

// Unpacking says where a compressed snapshot is unpacked.
type Unpacking struct {
	// Directory is where the temporary file is created. Empty means the system's default.
	Directory string
	// MaxBytes limits the size of the temporary file. It is required.
	MaxBytes int64
}

// snapshotMeta is the content of a Raft snapshot's meta.json.
type snapshotMeta struct {
	ID    string
	Index uint64
	Term  uint64
	Size  int64
	CRC   []byte
}

// OpenSnapshot verifies the checksum of a Raft snapshot, and opens the database in it. A compressed snapshot is unpacked to a
// temporary file, which disappears when the database is closed or the process exits.
func OpenSnapshot(ctx context.Context, directory string, unpacking Unpacking) (*DB, error) {
	meta, err := readMeta(directory)
	if err != nil {
		return nil, err
	}
	state := filepath.Join(directory, stateFile)
	file, err := os.Open(state)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w", directory, ErrSnapshot, err)
	}
	defer file.Close()
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	source := &countingReader{ctx: ctx, from: file}
	whole := bufio.NewReaderSize(io.TeeReader(source, sum), 1<<20)
	magic, err := whole.Peek(len(zstdMagic))
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read %s: %w", state, err)
	}
	path, remove := state, func() error { return nil }
	if bytes.Equal(magic, zstdMagic) {
		if path, err = unpack(whole, unpacking); err != nil {
			return nil, fmt.Errorf("unpack %s: %w", state, err)
		}
		remove = func() error { return os.Remove(path) }
	}
	if _, err := io.Copy(io.Discard, whole); err != nil {
		return nil, errors.Join(fmt.Errorf("read %s: %w", state, err), remove())
	}
	if err := meta.check(source.bytes, sum.Sum(nil)); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", state, err), remove())
	}
	db, err := openAs(path, fmt.Sprintf("snapshot %s (term %d, index %d)", directory, meta.Term, meta.Index))
	// The temporary file can be unlinked now, because it stays readable while it is open.
	if removed := remove(); removed != nil && err == nil {
		return nil, errors.Join(removed, db.Close())
	}
	return db, err
}

func readMeta(directory string) (snapshotMeta, error) {
	var meta snapshotMeta
	encoded, err := os.ReadFile(filepath.Join(directory, metaFile))
	if errors.Is(err, os.ErrNotExist) {
		return meta, fmt.Errorf("%s: %w: the directory has no %s: want a subdirectory of Pyroscope's snapshots/, named TERM-INDEX-TIME",
			directory, ErrSnapshot, metaFile)
	}
	if err != nil {
		return meta, err
	}
	if err := json.Unmarshal(encoded, &meta); err != nil {
		return meta, fmt.Errorf("%s: %w: %s: %w", directory, ErrSnapshot, metaFile, err)
	}
	return meta, nil
}

func (m snapshotMeta) check(size int64, sum []byte) error {
	if size != m.Size {
		return fmt.Errorf("%w: the file has %d bytes, but %s says %d: the file was not copied completely", ErrSnapshot, size, metaFile, m.Size)
	}
	if !bytes.Equal(sum, m.CRC) {
		return fmt.Errorf("%w: the file's checksum is %x, but %s says %x: the file is corrupt", ErrSnapshot, sum, metaFile, m.CRC)
	}
	return nil
}

// unpack decompresses to a temporary file and returns its path.
func unpack(from io.Reader, unpacking Unpacking) (_ string, err error) {
	decoder, err := zstd.NewReader(from, zstd.WithDecoderMaxWindow(zstdWindowMax), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return "", err
	}
	defer decoder.Close()
	file, err := os.CreateTemp(unpacking.Directory, "skerry-import-*.boltdb")
	if err != nil {
		return "", err
	}
	defer func() {
		err = errors.Join(err, file.Close())
		if err != nil {
			err = errors.Join(err, os.Remove(file.Name()))
		}
	}()
	n, err := io.Copy(file, io.LimitReader(decoder, unpacking.MaxBytes+1))
	if err != nil {
		return "", err
	}
	if n > unpacking.MaxBytes {
		return "", fmt.Errorf("the unpacked snapshot is larger than %d bytes: raise -unpack-max-gib, and make sure that %s has enough free space",
			unpacking.MaxBytes, filepath.Dir(file.Name()))
	}
	return file.Name(), nil
}

// countingReader counts the bytes that it reads, and fails once the context is done.
type countingReader struct {
	ctx   context.Context
	from  io.Reader
	bytes int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := c.from.Read(p)
	c.bytes += int64(n)
	return n, err
}
