package index

import (
	"container/list"
	"sync"
	"sync/atomic"

	"github.com/skerrydb/skerry/storage/kv"
)

// Cache keeps the dictionaries of index shards in memory for all groups of a node, so that adds and queries need not read them
// again. It is an LRU cache with a limit in bytes, and is safe for concurrent use.
//
// The cache also holds state that is needed only for writing. That state is limited to a quarter of the cache, because a shard is
// written for hours but read for weeks.
//
// A dictionary is identified by its shard and its generation (Record.Born). Each reader or writer extends the dictionary to match
// the shard record in its own transaction. So a cached dictionary is never used by mistake after the shard was renumbered or
// removed, or after a snapshot was installed.
type Cache struct {
	limit int
	// streamLoads is the counter that StreamLoads returns.
	streamLoads atomic.Uint64

	mu sync.Mutex
	// bytes is the size of the dictionaries, and writerBytes is the size of the writers' state.
	bytes, writerBytes int
	// reserved is the part of bytes that GroupCache.Reserve has taken.
	reserved int
	groups   uint64
	cached   map[cacheKey]*list.Element
	// recent and writers are LRU lists of *cachedShard, newest first. writers holds only the shards that have writer state.
	recent, writers *list.List
}

// The writers' state is limited to 1/writersPart of the cache, and to mostWriterBytes, which is enough for millions of series.
const writersPart, mostWriterBytes = 4, 256 << 20

type cacheKey struct {
	group uint64
	shard string
}

type cachedShard struct {
	key        cacheKey
	dictionary *dictionary
	bytes      int
	// record is the shard's cached Record. It is valid in every snapshot in which the shard's bucket has the kv.Stamp in the next field.
	record Record
	stamp  kv.Stamp
	// The field writing is the writer's state for this shard, or nil. writerBytes is the size of that state, including the writer's
	// part of the dictionary. The field left is the shard's element in the list Cache.writers. Readers do not use these fields.
	writing     *writing
	writerBytes int
	left        *list.Element
}

// NewCache returns a cache that holds about limit bytes.
func NewCache(limit int) *Cache {
	return &Cache{limit: limit, cached: map[cacheKey]*list.Element{}, recent: list.New(), writers: list.New()}
}

// Group returns a new, empty part of the cache for one Raft group.
func (c *Cache) Group() *GroupCache {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.groups++
	return &GroupCache{c, c.groups}
}

// Bytes returns about how much memory the cache takes.
func (c *Cache) Bytes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes + c.writerBytes
}

// StreamLoads returns how often a writer had to load a segment shard from the store after a cache miss. One load takes as long as
// adding tens of blocks, so a steadily growing count means that the cache is too small.
func (c *Cache) StreamLoads() uint64 { return c.streamLoads.Load() }

// GroupCache is one group's part of a Cache.
type GroupCache struct {
	cache *Cache
	group uint64
}

// dictionary returns the shard's dictionary for the given generation (Record.Born), or an empty dictionary if none is cached.
func (g *GroupCache) dictionary(shard string, born uint64) *dictionary {
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	key := cacheKey{g.group, shard}
	if element, ok := c.cached[key]; ok {
		if known := element.Value.(*cachedShard); known.dictionary.born == born {
			c.recent.MoveToFront(element)
			return known.dictionary
		} else if known.dictionary.born > born {
			// The caller reads an older snapshot, so keep the newer dictionary in the cache.
			return newDictionary(born)
		}
	}
	d := newDictionary(born)
	cost, _ := d.cost()
	c.put(&cachedShard{key: key, dictionary: d, bytes: cost})
	return d
}

// unchanged returns a shard's cached dictionary and fills in *record, if the stamp shows that the shard has not changed. Otherwise it returns nil.
func (g *GroupCache) unchanged(shard []byte, stamp kv.Stamp, record *Record) *dictionary {
	if stamp == (kv.Stamp{}) {
		return nil
	}
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	element := c.cached[cacheKey{g.group, string(shard)}]
	if element == nil || element.Value.(*cachedShard).stamp != stamp {
		return nil
	}
	known := element.Value.(*cachedShard)
	c.recent.MoveToFront(element)
	*record = known.record
	return known.dictionary
}

// opened caches a shard's record that was just read from the store, and returns the matching dictionary.
func (g *GroupCache) opened(shard string, stamp kv.Stamp, record Record) *dictionary {
	d := g.dictionary(shard, record.Born)
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if element := c.cached[cacheKey{g.group, shard}]; element != nil && stamp != (kv.Stamp{}) {
		if known := element.Value.(*cachedShard); known.dictionary == d {
			known.record, known.stamp = record, stamp
		}
	}
	return d
}

// grown updates the cache's size accounting after the dictionary d was extended.
func (g *GroupCache) grown(shard string, d *dictionary) {
	c := g.cache
	cost, _ := d.cost()
	c.mu.Lock()
	defer c.mu.Unlock()
	if element, ok := c.cached[cacheKey{g.group, shard}]; ok {
		if known := element.Value.(*cachedShard); known.dictionary == d {
			c.bytes += cost - known.bytes
			known.bytes = cost
			c.shrink()
		}
	}
}

// take removes the writer's state for an existing shard from the cache, and returns that state with the matching dictionary. The
// state cannot be stale, because only the writer changes the store.
func (g *GroupCache) take(shard string) (*dictionary, *writing) {
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	element, ok := c.cached[cacheKey{g.group, shard}]
	if !ok {
		return nil, nil
	}
	known := element.Value.(*cachedShard)
	left := c.forgetWriter(known)
	if left == nil || known.dictionary.born != left.record.Born {
		return nil, nil
	}
	return known.dictionary, left
}

// leave puts the writer's state for a shard back in the cache at the end of a transaction.
func (g *GroupCache) leave(shard string, d *dictionary, w *writing) {
	cost, writers := d.cost()
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	c.put(&cachedShard{key: cacheKey{g.group, shard}, dictionary: d, bytes: cost, writing: w, writerBytes: writers + w.cost()})
}

func (c *Cache) put(shard *cachedShard) {
	if element, ok := c.cached[shard.key]; ok {
		c.remove(element)
	}
	c.cached[shard.key] = c.recent.PushFront(shard)
	c.bytes += shard.bytes
	if shard.writing != nil {
		shard.left = c.writers.PushFront(shard)
		c.writerBytes += shard.writerBytes
	}
	c.shrink()
}

func (c *Cache) shrink() {
	for c.writerBytes > min(c.limit/writersPart, mostWriterBytes) && c.writers.Len() > 0 {
		oldest := c.writers.Back().Value.(*cachedShard)
		c.forgetWriter(oldest)
		oldest.dictionary.dropWriterIndex()
	}
	for c.bytes+c.writerBytes > c.limit && c.recent.Len() > 0 {
		c.remove(c.recent.Back())
	}
}

// forgetWriter removes the writer's state from a cached shard, and returns that state.
func (c *Cache) forgetWriter(shard *cachedShard) *writing {
	w := shard.writing
	if w != nil {
		c.writers.Remove(shard.left)
		c.writerBytes -= shard.writerBytes
		shard.writing, shard.left = nil, nil
	}
	return w
}

func (c *Cache) remove(element *list.Element) {
	shard := c.recent.Remove(element).(*cachedShard)
	c.forgetWriter(shard)
	delete(c.cached, shard.key)
	c.bytes -= shard.bytes
}

// Clear removes all of the group's shards from the cache. Call it after a transaction fails to commit, and after the group's
// state is replaced.
func (g *GroupCache) Clear() {
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	for element := c.recent.Front(); element != nil; {
		next := element.Next()
		if element.Value.(*cachedShard).key.group == g.group {
			c.remove(element)
		}
		element = next
	}
}
