package kv

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strconv"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableBytes is the approximate size of each table that a restore builds.
const tableBytes = 64 << 20

// tables builds sstables in a scratch directory from the sorted rows of one namespace. If the field cover is set, the sstables
// include range deletions that together span the whole namespace.
type tables struct {
	store     *pebbleStore
	namespace uint64
	cover     bool
	limit     uint64 // table size at which the next table is started
	dir       string
	made      bool
	paths     []string // paths of all tables created so far

	w     *sstable.Writer
	start []byte // where the current table's span begins
}

func (s *pebbleStore) newTables(namespace uint64, cover bool) *tables {
	s.mu.Lock()
	s.scratch++
	dir := s.dir.join(dirScratch, strconv.FormatUint(s.scratch, 10))
	s.mu.Unlock()
	start, _ := namespaceSpan(namespace)
	return &tables{store: s, namespace: namespace, cover: cover, limit: tableBytes, dir: dir, start: start}
}

// add writes the next row.
func (t *tables) add(key, value []byte) error {
	if t.w != nil && t.w.Raw().EstimatedSize() >= t.limit {
		if err := t.closeTable(key); err != nil {
			return err
		}
		t.start = bytes.Clone(key)
	}
	if t.w == nil {
		if err := t.beginTable(); err != nil {
			return err
		}
	}
	if err := t.w.Set(key, value); err != nil {
		return fmt.Errorf("kv: build table: %w", err)
	}
	return nil
}

// finish closes the last table.
func (t *tables) finish() error {
	_, upper := namespaceSpan(t.namespace)
	return t.closeTable(upper)
}

func (t *tables) beginTable() error {
	vfsys := t.store.dir.fs
	if !t.made {
		if err := vfsys.MkdirAll(t.dir, 0o755); err != nil {
			return fmt.Errorf("kv: build table: %w", err)
		}
		t.made = true
	}
	path := vfsys.PathJoin(t.dir, fmt.Sprintf("%06d.sst", len(t.paths)))
	f, err := vfsys.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("kv: build table: %w", err)
	}
	t.paths = append(t.paths, path)
	t.w = sstable.NewWriter(objstorageprovider.NewFileWritable(f), t.store.tableOptions)
	return nil
}

// closeTable syncs and closes the current table. The argument is the key at which the table's span ends.
func (t *tables) closeTable(end []byte) error {
	w := t.w
	t.w = nil
	var err error
	if t.cover {
		err = w.DeleteRange(t.start, end)
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return fmt.Errorf("kv: build table: %w", err)
	}
	return nil
}

// discard removes the scratch directory, including any tables that were not ingested.
func (t *tables) discard() {
	var err error
	if t.w != nil {
		err = t.w.Close()
	}
	if t.made {
		err = errors.Join(err, t.store.dir.fs.RemoveAll(t.dir))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		// Only log the error, because the next open clears the scratch directory.
		t.store.events.Errorf("remove scratch tables: %v", err)
	}
}
