package kv

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skerrydb/skerry/storage/compactions"
)

// manifestOf returns the name and the size of the newest manifest of the store in the folder "store".
func manifestOf(t testing.TB, fs vfs.FS) (name string, size int64) {
	t.Helper()
	// The newest file may be half written by a compaction, so ask Pebble for the current one.
	store, err := pebble.Peek("store/data", fs)
	must(t, err)
	name = store.ManifestFilename
	info, err := fs.Stat(name)
	if errors.Is(err, os.ErrNotExist) { // Compactions have replaced it meanwhile.
		return manifestOf(t, fs)
	}
	must(t, err)
	return name, info.Size()
}

// flushKey writes one key, and flushes the store.
func flushKey(t testing.TB, e *Engine, db *DB, key []byte) {
	update(t, db, func(tx *Tx) error {
		b, err := tx.CreateBucketIfNotExists([]byte("rows"))
		must(t, err)
		return b.Put(key, nil)
	})
	must(t, e.Sync())
}

// The manifest has the first and the last key of each table, so long keys make it grow quickly.
func TestManifestIsBounded(t *testing.T) {
	fs := vfs.NewMem()
	e := testEngine(t, fs, EngineOptions{MemTableBytes: 256 << 10})
	db := namespaceDB(t, e, 1)
	key := bytes.Repeat([]byte{'k'}, 8<<10)
	for flushes := range 4 * compactions.ManifestBytes / len(key) {
		flushKey(t, e, db, key)
		if _, size := manifestOf(t, fs); size > 2*compactions.ManifestBytes {
			t.Fatalf("the manifest has %d bytes after %d flushes", size, flushes)
		}
	}
}

// If the list of a store's tables exceeds the bound by itself, it must not be written again for each flush.
func TestLargeManifestIsSeldomRewritten(t *testing.T) {
	const tables, flushes = 40, 80
	fs := vfs.NewMem()
	// A compaction would merge the tables, and so shorten their list.
	e := testEngine(t, fs, EngineOptions{MemTableBytes: 256 << 10, CompactAfter: maxCompactAfter})
	key := bytes.Repeat([]byte{'k'}, 2*compactions.ManifestBytes/tables)
	for id := range uint64(tables) { // The tables of different namespaces do not overlap, so they stay apart.
		flushKey(t, e, namespaceDB(t, e, 2+id), key)
	}
	names := map[string]bool{}
	for id := range uint64(flushes) {
		flushKey(t, e, namespaceDB(t, e, 2+tables+id), []byte("key"))
		name, size := manifestOf(t, fs)
		if size <= compactions.ManifestBytes {
			t.Fatalf("the manifest has only %d bytes, so the test shows nothing", size)
		}
		names[name] = true
	}
	if len(names) < 2 || len(names) > flushes/4 {
		t.Errorf("%d flushes went to %d manifests", flushes, len(names))
	}
}
