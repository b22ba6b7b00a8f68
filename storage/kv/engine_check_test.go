package kv

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckFilesReadsEveryBlock(t *testing.T) {
	dir := t.TempDir()
	e, err := OpenEngine(dir, EngineOptions{Durability: NoWAL})
	must(t, err)
	update(t, namespaceDB(t, e, 1), func(tx *Tx) error {
		bucket, err := tx.CreateBucket([]byte("b"))
		for i := 0; i < 5000 && err == nil; i++ {
			err = bucket.Put([]byte(rand.Text()), []byte(rand.Text()))
		}
		return err
	})
	must(t, e.Close())
	faults := func() (found []string) {
		e, err := OpenEngine(dir, EngineOptions{ReadOnly: true})
		must(t, err)
		must(t, e.CheckFiles(t.Context(), func(err error) { found = append(found, err.Error()) }))
		must(t, e.Close())
		return found
	}
	if found := faults(); len(found) > 0 {
		t.Fatalf("a whole store: %v", found)
	}
	tables, err := filepath.Glob(filepath.Join(dir, dirData, "*.sst"))
	if err != nil || len(tables) != 1 {
		t.Fatalf("tables: %v, %v", tables, err)
	}
	content, err := os.ReadFile(tables[0])
	must(t, err)
	content[len(content)/2] ^= 1
	must(t, os.WriteFile(tables[0], content, 0o600))
	if found := faults(); len(found) != 1 || !strings.Contains(found[0], tables[0]) {
		t.Errorf("a flipped bit: %v", found)
	}
}
