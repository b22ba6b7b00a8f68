package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/storage/objects"
)

// The backup lacks a block of 40 days, whose object is still there. The lost server's period decides whether it has
// expired, whatever flags the restore gets.
func TestRestoreUsesTheServersPeriod(t *testing.T) {
	t.Parallel()
	const partitionsIn40Days = 160
	blocks := history("shop", 1, partitionsIn40Days)
	for _, c := range []struct {
		period, interval, flag string
		want                   int
	}{{"31d", "1s", "90d", 1}, {"90d", "1s", "31d", 2}, {"31d", "0", "31d", 2}} {
		t.Run(c.period+" every "+c.interval, func(t *testing.T) {
			t.Parallel()
			dir, saved, restored := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "restored")
			bucket, storage := must(objects.OpenFolder(dir)), "-storage.filesystem.dir="+dir
			lost := startServe(t, t.TempDir(), "-groups", "1", storage,
				"-retention-period", c.period, "-metastore.index.cleanup-interval", c.interval)
			storeAndAdd(t, bucket, lost, blocks[:1])
			if c.interval != "0" {
				soon(t, "the server records a pass", func() bool {
					names := must(filepath.Glob(dir + "/skerry-removed-group-2-*.json"))
					return len(names) == 1 && strings.Contains(string(must(os.ReadFile(names[0]))), `"passed"`)
				})
			}
			old := proto.CloneOf(blocks[len(blocks)-1])
			storeObject(t, bucket, old)
			for _, name := range must(filepath.Glob(dir + "/*/*/*/" + old.Id + "/block.bin")) {
				must(0, os.Chtimes(name, time.Time{}, time.UnixMilli(old.MaxTime)))
			}
			mustSkerry(t, "backup", "-to", saved, "-addr", lost.conn.Target())
			lost.stop()

			mustSkerry(t, "restore", "-from", saved, "-data-dir", restored, "-take-over", superseding(dir), storage,
				"-retention-period", c.flag)
			if got := startServe(t, restored, storage).blocksHeld(); int(got) != c.want {
				t.Errorf("the restored index has %v blocks, want %d", got, c.want)
			}
		})
	}
}

// Pyroscope's dual storage keeps a tenant's v1 blocks in the same bucket, and still serves them.
func TestReceiptNamesBlocksOfV1(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	dir, data := t.TempDir(), t.TempDir()
	bucket, flags := must(objects.OpenFolder(dir)), []string{"-groups", "2", "-tenants.allow-delete", "-storage.filesystem.dir=" + dir}
	s := startServe(t, data, flags...)
	storeAndAdd(t, bucket, s, history("other", 1, 1))
	const v1 = "shop/phlaredb/01MB5H06YDF5DB258258680907/meta.json"
	must(0, bucket.Put(t.Context(), v1, []byte("{}")))
	wantExit(t, 0, "deleted shop", "tenants", "delete", "shop", "-confirm", "shop", "-force", "-until", "1m", "-addr", s.conn.Target())
	wantExit(t, 1, "shop/phlaredb/ has blocks of Pyroscope's v1 storage", "tenants", "deletions", "shop", "-addr", s.conn.Target())

	must(0, bucket.Delete(t.Context(), v1))
	var receipt string
	read := func() bool {
		_, said := skerry(t, "tenants", "deletions", "shop", "-o", "json", "-addr", s.conn.Target())
		receipt = said[strings.Index(said, "[\n") : strings.LastIndex(said, "]")+1]
		return strings.Contains(receipt, `"done"`)
	}
	soon(t, "the deletion is done", read)
	var fields []map[string]any
	must(0, json.Unmarshal([]byte(receipt), &fields))
	for _, name := range []string{"cluster_id", "tenant", "until", "ordered_by", "ordered_at", "gone_by"} {
		if text, _ := fields[0][name].(string); text == "" {
			t.Errorf("the receipt lacks %s: %s", name, receipt)
		}
	}
	before := receipt
	s.kill()
	s = startServe(t, data, flags...)
	if read(); receipt != before {
		t.Errorf("a restart has changed the receipt from %s to %s", before, receipt)
	}
}
