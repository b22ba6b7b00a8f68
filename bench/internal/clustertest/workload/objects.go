package workload

import (
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/merge"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// objectPath returns the file of a block's object.
func (w *Workload) objectPath(tenant string, shard, level uint32, id string) string {
	return filepath.Join(w.options.Bucket, blockobject.Of(tenant, shard, level, ulid.MustParse(id)).Name())
}

// layOut returns the content of a block's object, and records the datasets' offsets in the block's metadata. Each data item is written
// as one profile, which has the same ID in all blocks that hold the item.
func layOut(block *metastorev1.BlockMeta) (content []byte) {
	for _, dataset := range block.GetDatasets() {
		if merge.IsIndex(dataset) {
			dataset.TableOfContents = []uint64{uint64(len(content))}
			continue
		}
		id := sha256.Sum256([]byte(block.StringAt(dataset.GetLabels()[2])))
		row := profileids.Row{ID: profileids.ID(id[:16]), TimeNanos: uint64(time.UnixMilli(dataset.GetMinTime()).UnixNano())}
		content = profileidstest.Append(content, dataset, row)
	}
	block.MetadataOffset = uint64(len(content))
	return content
}

// store updates a block's metadata to match its object, and writes the object. It writes each object only once, so that a repeated add
// does not recreate an object that a worker has deleted. Without a bucket it keeps only the footer.
func (w *Workload) store(block *metastorev1.BlockMeta) {
	if w.options.Bucket == "" {
		w.objectFault(w.footers.Put(block))
		return
	}
	content := layOut(block)
	footer, err := blockobject.Encode(block)
	content = append(content, footer...)
	block.Size = uint64(len(content))
	path := w.objectPath(block.TenantName(), block.GetShard(), block.GetCompactionLevel(), block.GetId())
	w.storing.Lock()
	defer w.storing.Unlock()
	if err == nil && !w.stored[path] {
		w.stored[path] = true
		unfinished := filepath.Join(w.options.Bucket, "unfinished")
		err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(unfinished, content, 0o644), os.Rename(unfinished, path))
	}
	w.objectFault(err)
}

// bucketOf returns the bucket with a job's sources. It returns nil if there is none, because an earlier workload has
// added a source and kept its footer in memory.
func (w *Workload) bucketOf(job *metastorev1.CompactionJob) blockobject.Bucket {
	if w.options.Bucket != "" {
		return release.Folder(w.options.Bucket)
	}
	if !w.footers.HasSources(job) {
		return nil
	}
	return &w.footers
}

// wantObjects checks that the objects of a job's source blocks still exist.
func (w *Workload) wantObjects(blocks []*metastorev1.BlockMeta) {
	if w.options.Bucket == "" {
		return
	}
	for _, block := range blocks {
		_, err := os.Stat(w.objectPath(block.TenantName(), block.GetShard(), block.GetCompactionLevel(), block.GetId()))
		w.objectFault(err)
	}
}

// deleteObjects deletes the objects that a job's tombstones cover.
func (w *Workload) deleteObjects(tombstones []*metastorev1.Tombstones) {
	if w.options.Bucket == "" {
		return
	}
	for _, tombstone := range tombstones {
		w.objectFault(release.Folder(w.options.Bucket).Clean(tombstone))
	}
}

func (w *Workload) objectFault(err error) {
	if err == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fault("object: %v", err)
}
