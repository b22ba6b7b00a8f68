package clustertest

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// pack writes directories into one archive, each under its own name. The zeros in preallocated database files compress to almost
// nothing.
func pack(t *testing.T, path string, folders map[string]string) {
	t.Helper()
	file, err := os.Create(path)
	must(t, err)
	packed, err := zstd.NewWriter(file, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(8<<20))
	must(t, err)
	archive := tar.NewWriter(packed)
	for name, folder := range folders {
		must(t, filepath.WalkDir(folder, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			inside, err := filepath.Rel(folder, path)
			if err != nil {
				return err
			}
			return packFile(archive, path, filepath.ToSlash(filepath.Join(name, inside)))
		}))
	}
	must(t, archive.Close(), packed.Close(), file.Close())
}

func packFile(archive *tar.Writer, path, name string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	err = archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))})
	if err != nil {
		return err
	}
	_, err = archive.Write(content)
	return err
}

// unpack extracts an archive into a directory.
func unpack(t *testing.T, path, folder string) {
	t.Helper()
	file, err := os.Open(path)
	must(t, err)
	defer file.Close()
	packed, err := zstd.NewReader(file)
	must(t, err)
	defer packed.Close()
	for archive := tar.NewReader(packed); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		must(t, err)
		if !filepath.IsLocal(header.Name) {
			t.Fatalf("%s leads out of the archive", header.Name)
		}
		into := filepath.Join(folder, filepath.FromSlash(header.Name))
		must(t, os.MkdirAll(filepath.Dir(into), 0o755), unpackFile(into, archive, header.Size))
	}
}

// unpackFile writes a sparse file, to avoid writing the zeros that make up most of a Raft log.
func unpackFile(path string, from io.Reader, size int64) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	var zeros [64 << 10]byte
	chunk := make([]byte, len(zeros))
	for at := int64(0); at < size && err == nil; {
		var n int
		n, err = io.ReadFull(from, chunk[:min(int64(len(chunk)), size-at)])
		if err == nil && !bytes.Equal(chunk[:n], zeros[:n]) {
			_, err = file.WriteAt(chunk[:n], at)
		}
		at += int64(n)
	}
	return errors.Join(err, file.Truncate(size), file.Close())
}
