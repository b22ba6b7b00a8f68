package estimate

import (
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	partitionLength = 6 * time.Hour
	// lateData is how much older than its id a block's data may be, and still count in its partition's plan.
	lateData = time.Hour
	day      = 24 * time.Hour
)

// counter counts a tenant's blocks, which it gets from the newest to the oldest. It keeps only the partitions that may
// still get more.
type counter struct {
	totals
	tenant     string
	now        time.Time
	partitions map[partitionKey]*partition
	recent     map[uint32]bool
}

type partitionKey struct {
	shard uint32
	// start is in Unix milliseconds.
	start int64
}

type partition struct {
	blocks map[string]compaction.Finished
	// from is the time of the oldest data that the partition may have, in Unix milliseconds.
	from int64
}

func newCounter(tenant string, now time.Time) *counter {
	return &counter{tenant: tenant, now: now, partitions: map[partitionKey]*partition{}, recent: map[uint32]bool{}}
}

// add takes the blocks of a response. A block may come again, with other datasets.
func (c *counter) add(blocks []*metastorev1.BlockMeta) {
	for _, block := range blocks {
		id, err := metastorev1.ParseID(block.GetId())
		if err != nil || block.GetCompactionLevel() == 0 {
			continue
		}
		made := int64(id.Time())
		key := partitionKey{block.GetShard(), made - made%partitionLength.Milliseconds()}
		p := c.partitions[key]
		if p == nil {
			p = &partition{blocks: map[string]compaction.Finished{}, from: key.start - lateData.Milliseconds()}
			c.partitions[key] = p
		}
		b, known := p.blocks[block.GetId()]
		if !known {
			b = compaction.Finished{
				ID: block.GetId(), Level: block.GetCompactionLevel(), Bytes: block.GetSize(),
				MinTime: block.GetMinTime(), MaxTime: block.GetMaxTime(),
			}
			c.count(b, key.shard)
		}
		for _, dataset := range block.GetDatasets() {
			profiles := profileBytes(dataset)
			b.ProfileBytes = max(b.ProfileBytes, profiles)
			b.SymbolBytes = max(b.SymbolBytes, dataset.GetSize()-profiles)
		}
		p.blocks[b.ID] = b
		p.from = min(p.from, b.MinTime)
	}
}

func (c *counter) count(b compaction.Finished, shard uint32) {
	c.Blocks++
	c.BlocksAfterMerging++
	c.Bytes += b.Bytes
	if b.MaxTime > c.now.Add(-7*day).UnixMilli() {
		c.weekBlocks++
	}
	if b.MaxTime > c.now.Add(-day).UnixMilli() && !c.recent[shard] {
		c.recent[shard] = true
		c.shards++
	}
}

// settleAfter plans the partitions that have no data before a time, and forgets their blocks.
func (c *counter) settleAfter(millis int64) {
	for key, p := range c.partitions {
		if p.from < millis {
			continue
		}
		end := time.UnixMilli(key.start).Add(partitionLength)
		merges, _ := compaction.Merges(compaction.Partition{ // The only error is that of an invalid id.
			Tenant: c.tenant, Shard: key.shard, End: planner.Time(end.UnixNano()),
			Blocks: slices.Collect(maps.Values(p.blocks)), DatasetBytes: clusterv1.DefaultMergeDatasetBytes,
		}, planner.Time(c.now.UnixNano()))
		var removed uint64
		for _, merge := range merges {
			removed += uint64(len(merge.Sources) - 1)
		}
		c.BlocksAfterMerging -= removed
		if c.now.Sub(end) > compaction.MergeLatest+lateData {
			c.oldBlocks += uint64(len(p.blocks))
			c.oldRemoved += removed
		}
		delete(c.partitions, key)
	}
}

// extend adds the blocks of a time that was not read. It takes them to be as dense as those counted since the totals
// were equal to before, which cover the time read. The time that was not read ends at the given age. All are in milliseconds.
func (t *totals) extend(before totals, read, unread, age int64) {
	blocks := t.Blocks - before.Blocks
	factor := float64(unread) / float64(read)
	added := scale(blocks, factor)
	t.Sampled = true
	t.Blocks += added
	t.Bytes += scale(t.Bytes-before.Bytes, factor)
	t.weekBlocks += scale(blocks, float64(min(unread, max(0, 7*day.Milliseconds()-age)))/float64(read))
	removed := scale(added, float64(t.oldRemoved)/float64(max(1, t.oldBlocks)))
	t.BlocksAfterMerging += added - removed
	if t.oldBlocks > 0 {
		t.oldBlocks += added
		t.oldRemoved += removed
	}
}

func scale(n uint64, factor float64) uint64 { return uint64(float64(n)*factor + 0.5) }
