package writes

import (
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/internal/refusal"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// This file extends the invariant no-adds-under-deletion beyond a job's report. A worker deletes a partition's objects in
// the background, and may report the job before that, after which the state machine takes blocks again.

// cleanupTime is twice as long as a worker deletes after it has received a job.
const cleanupTime = 30 * time.Second

type folder struct {
	tenant string
	shard  uint32
}

// cleanup deletes the objects of a folder that were created before a time.
type cleanup struct{ before, ends time.Time }

// cleanups holds the partitions that workers may be deleting, as far as this node has handed out their tombstones.
type cleanups struct {
	mu      sync.Mutex
	running map[folder]cleanup
	pruned  time.Time
	// lastEnd spares most adds the lock.
	lastEnd atomic.Pointer[time.Time]
}

// HandingOut notes the jobs that a worker is about to receive.
func (w *Writes) HandingOut(jobs []*metastorev1.CompactionJob) {
	for _, job := range jobs {
		for _, tombstone := range job.GetTombstones() {
			if partition := tombstone.GetShard(); partition != nil {
				w.cleanups.add(partition, time.Now())
			}
		}
	}
}

func (c *cleanups) add(partition *metastorev1.ShardTombstone, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil {
		c.running = map[folder]cleanup{}
	}
	if now.Sub(c.pruned) > cleanupTime {
		maps.DeleteFunc(c.running, func(_ folder, other cleanup) bool { return now.After(other.ends) })
		c.pruned = now
	}
	at := folder{partition.GetTenant(), partition.GetShard()}
	next := cleanup{before: time.Unix(0, partition.GetTimestamp()+partition.GetDuration()), ends: now.Add(cleanupTime)}
	if other := c.running[at]; now.Before(other.ends) && other.before.After(next.before) {
		next.before = other.before
	}
	c.running[at] = next
	c.lastEnd.Store(&next.ends)
}

// CheckNotCleaning refuses a block whose object a worker may be deleting.
func (w *Writes) CheckNotCleaning(block *metastorev1.BlockMeta) error {
	c := &w.cleanups
	if end := c.lastEnd.Load(); end == nil || time.Now().After(*end) {
		return nil
	}
	c.mu.Lock()
	found := c.running[folder{block.TenantName(), block.GetShard()}]
	c.mu.Unlock()
	id, _ := metastorev1.ParseID(block.GetId()) // The block is valid.
	if time.Now().After(found.ends) || !id.Timestamp().Before(found.before) {
		return nil
	}
	return fmt.Errorf("%w: %s, and so its object too: after %s, upload the object again, and repeat the write",
		fault.ErrBadRequest, refusal.Buried, cleanupTime)
}
