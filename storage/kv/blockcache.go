package kv

import (
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble caches every table block that is read, so one scan would fill a cache of any size. Therefore most of the
// cache starts out reserved, and only the misses of queries release it (invariant only-queries-grow-the-cache).

const (
	// Pebble reports the compressed size of the blocks that it loads. They are about blockExpansion times as large in
	// the cache. If they are larger, queries miss again, and the cache grows further.
	blockExpansion = 8
	// The cache has room for 1/tableIndexShare of the store's size, because all reads need the tables' indexes and filters.
	tableIndexShare = 8
	// The cache grows in steps of 1/growthSteps of its initial size.
	growthSteps = 16
)

// GrowCache marks a read transaction as a query, whose data is likely to be read again. See
// EngineOptions.InitialCacheBytes. Call it before the first cursor is used. bbolt has no such method.
func (tx *Tx) GrowCache() {
	if view, isPebble := tx.rows.(*pebbleView); isPebble {
		view.query = true
	}
}

// blockCache decides how much of Pebble's block cache may be used.
type blockCache struct {
	cache            *pebble.Cache
	initial, maximum int64
	// missed is what queries have loaded since the last step.
	missed atomic.Int64

	mu                     sync.Mutex
	forIndexes, forQueries int64
	// release ends the current reservation.
	release func()
}

func newBlockCache(o EngineOptions) *blockCache {
	// Pebble counts its memtables, typically two, against the cache's size, so they get room of their own.
	c := &blockCache{cache: pebble.NewCache(o.CacheBytes + 2*o.MemTableBytes), initial: o.InitialCacheBytes, maximum: o.CacheBytes}
	c.release = func() {}
	c.resize()
	return c
}

func (c *blockCache) limit() int64 { return min(c.initial+c.forIndexes+c.forQueries, c.maximum) }

func (c *blockCache) resize() {
	c.release() // Two reservations at once would empty the cache.
	c.release = c.cache.Reserve(int(c.maximum - c.limit()))
}

// fit makes room for the indexes of the store's tables.
func (c *blockCache) fit(store *pebble.DB) {
	size := store.Metrics().Total().TablesSize
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forIndexes = size / tableIndexShare
	c.resize()
}

// noteMisses makes room for the blocks that an iterator of a query has loaded, unless there is room already.
func (c *blockCache) noteMisses(it *pebble.Iterator) {
	stats := it.Stats().InternalStats
	loaded := blockExpansion * int64(stats.BlockBytes-stats.BlockBytesInCache)
	if loaded == 0 || c.missed.Add(loaded) < c.initial/growthSteps {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	missed := c.missed.Swap(0)
	if limit := c.limit(); limit < c.maximum && c.cache.Size() > limit*3/4 {
		c.forQueries += missed
		c.resize()
	}
}

// queryIterator reports its misses when it is closed.
type queryIterator struct {
	pebbleIterator
	cache *blockCache
}

func (i queryIterator) Close() error {
	i.cache.noteMisses(i.Iterator)
	return i.Iterator.Close()
}
