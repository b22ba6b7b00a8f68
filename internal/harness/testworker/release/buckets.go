package release

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Footers is a bucket in memory, for tests without profiles. Each object consists of its footer. The zero value is
// empty, and safe for concurrent use.
type Footers struct{ objects sync.Map }

// Put writes the objects of blocks.
func (f *Footers) Put(blocks ...*metastorev1.BlockMeta) error {
	for _, block := range blocks {
		footer, err := blockobject.Encode(block)
		if err != nil {
			return err
		}
		f.objects.Store(ObjectName(block), footer)
	}
	return nil
}

// HasSources reports whether all sources of a job have objects.
func (f *Footers) HasSources(job *metastorev1.CompactionJob) bool {
	return !slices.ContainsFunc(job.SourceBlocks, func(id string) bool {
		_, found := f.objects.Load(objectName(job.Tenant, job.Shard, job.CompactionLevel, id))
		return !found
	})
}

// Clean deletes the objects that a tombstone covers.
func (f *Footers) Clean(tombstone *metastorev1.Tombstones) {
	list := func(folder string) (names []string) {
		for name := range f.objects.Range {
			if strings.HasPrefix(name.(string), folder) {
				names = append(names, name.(string))
			}
		}
		return names
	}
	for _, name := range Covered(tombstone, list) {
		f.objects.Delete(name)
	}
}

// GetRange implements blockobject.Bucket.
func (f *Footers) GetRange(_ context.Context, name string, offset, length int64) ([]byte, int64, error) {
	content, found := f.objects.Load(name)
	if !found {
		return nil, 0, &fs.PathError{Op: "get", Path: name, Err: fs.ErrNotExist}
	}
	return cut(content.([]byte), offset, length)
}

// Folder is a bucket of small objects in a directory, for tests whose processes share it.
type Folder string

// Put writes the objects of blocks, which consist of their footers.
func (f Folder) Put(blocks ...*metastorev1.BlockMeta) error {
	for _, block := range blocks {
		footer, err := blockobject.Encode(block)
		if err != nil {
			return err
		}
		if err := f.Write(ObjectName(block), footer); err != nil {
			return err
		}
	}
	return nil
}

// Write stores an object. Readers never see a part of it, even if two workers write it at once.
func (f Folder) Write(name string, content []byte) error {
	name = filepath.Join(string(f), name)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	unfinished := name + "." + rand.Text()
	if err := os.WriteFile(unfinished, content, 0o644); err != nil {
		return err
	}
	return os.Rename(unfinished, name)
}

// Clean deletes the objects that a tombstone covers.
func (f Folder) Clean(tombstone *metastorev1.Tombstones) (err error) {
	list := func(folder string) []string {
		names, listErr := fs.Glob(os.DirFS(string(f)), folder+"*/*")
		err = listErr
		return names
	}
	for _, name := range Covered(tombstone, list) {
		err = errors.Join(err, os.RemoveAll(filepath.Join(string(f), filepath.Dir(name))))
	}
	return err
}

// GetRange implements blockobject.Bucket.
func (f Folder) GetRange(_ context.Context, name string, offset, length int64) ([]byte, int64, error) {
	content, err := os.ReadFile(filepath.Join(string(f), name))
	if err != nil {
		return nil, 0, err
	}
	return cut(content, offset, length)
}

func cut(content []byte, offset, length int64) ([]byte, int64, error) {
	size := int64(len(content))
	if offset < 0 {
		offset = max(0, size+offset)
	}
	return content[min(offset, size):min(offset+length, size)], size, nil
}
