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
	// Naming pebbleView here would make each caller's package compile Pebble's generic code.
	if view, isPebble := tx.rows.(interface{ markAsQuery() }); isPebble {
		view.markAsQuery()
	}
}

func (v *pebbleView) markAsQuery() { v.query = true }

// blockCache decides how much of Pebble's block cache may be used.
type blockCache struct {
	cache                            *pebble.Cache
	store                            *pebble.DB
	initial, mostForQueries, maximum int64
	// memtables is the room for two memtables, which Pebble counts against the cache's size.
	memtables int64
	// missed is what queries have loaded since the last step.
	missed atomic.Int64
	// grown is set once queries have released all that they may.
	grown   atomic.Bool
	evictor evictor

	mu sync.Mutex
	// limit is the room for blocks, and forQueries the part of it that queries have released.
	limit, forQueries int64
	// release ends the current reservation.
	release func()
}

func newBlockCache(o EngineOptions) *blockCache {
	c := &blockCache{
		initial: o.InitialCacheBytes, mostForQueries: o.QueryCacheBytes, maximum: o.CacheBytes,
		memtables: 2 * o.MemTableBytes, release: func() {},
	}
	c.cache = pebble.NewCache(c.maximum + c.memtables)
	c.evictor.cache = c.cache
	c.evictor.room.Store(min(c.initial, c.maximum) / roomShare)
	return c
}

// fit sets the reservation. What queries have missed since the last call is released if the cache is nearly full.
func (c *blockCache) fit() {
	m := c.store.Metrics()
	c.mu.Lock()
	defer c.mu.Unlock()
	if missed := c.missed.Swap(0); m.BlockCache.Size > c.limit*3/4 {
		c.forQueries = min(c.forQueries+missed, c.mostForQueries)
		c.grown.Store(c.forQueries == c.mostForQueries)
	}
	c.limit = min(c.initial+m.Total().TablesSize/tableIndexShare+c.forQueries, c.maximum)
	c.evictor.room.Store(c.limit / roomShare)
	// A slow flush or a long scan holds further memtables, which would leave a small cache no room at all.
	further := max(0, int64(m.MemTable.Size+m.MemTable.ZombieSize)-c.memtables)
	c.release() // Two reservations at once would empty the cache.
	c.release = c.cache.Reserve(int(max(0, c.maximum-c.limit-further)))
}

// noteMisses counts the blocks that an iterator of a query has loaded.
func (c *blockCache) noteMisses(it *pebble.Iterator) {
	stats := it.Stats().InternalStats
	loaded := blockExpansion * int64(stats.BlockBytes-stats.BlockBytesInCache)
	if loaded == 0 || c.grown.Load() || c.missed.Add(loaded) < c.initial/growthSteps {
		return
	}
	c.fit()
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
