package index

import (
	"container/list"
	"sync"
	"sync/atomic"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// Cache keeps the dictionaries of index shards in memory for all groups of a node, so that adds and queries need not read them
// again. It is an LRU cache with a limit in bytes, and is safe for concurrent use.
//
// The cache also holds state that is needed only for writing. That state is limited to half of the cache, because a shard is
// written for hours but read for weeks. A tenant's data shard has such state only for the partition that was written last. A
// dictionary that no query has read leaves the cache with that state (invariant only-queried-shards-stay).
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
	// written holds the index shard that has writer state, for each data shard of a tenant.
	written map[cacheKey]*cachedShard
	shared  map[sharedKey]*sharedTerms
}

// The writers' state is limited to 1/writersPart of the cache, and to mostWriterBytes, which is enough for millions of series.
const writersPart, mostWriterBytes = 2, 256 << 20

type cacheKey struct {
	group uint64
	shard string
}

// dataShard returns the part of a tenant's key that is the same in all partitions: the keyspace and the point.
func (k cacheKey) dataShard() (key cacheKey, ofTenant bool) {
	const prefix = 1 + 8
	if len(k.shard) < prefix || k.shard[0] != byte(clusterv1.Keyspace_KEYSPACE_TENANT) {
		return key, false
	}
	return cacheKey{k.group, k.shard[:prefix]}, true
}

type cachedShard struct {
	key        cacheKey
	dictionary *dictionary
	bytes      int
	// shared is what the dictionary has in common with others, or nil.
	shared *sharedTerms
	// queried is set once a query has read the shard.
	queried bool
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
	return &Cache{
		limit: limit, cached: map[cacheKey]*list.Element{}, written: map[cacheKey]*cachedShard{},
		recent: list.New(), writers: list.New(), shared: map[sharedKey]*sharedTerms{},
	}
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
// A new dictionary enters the cache only if it is for a query.
func (g *GroupCache) dictionary(shard string, born uint64, query bool) *dictionary {
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	key := cacheKey{g.group, shard}
	if element, ok := c.cached[key]; ok {
		if known := element.Value.(*cachedShard); known.dictionary.born == born {
			c.recent.MoveToFront(element)
			known.queried = known.queried || query
			return known.dictionary
		} else if known.dictionary.born > born {
			// The caller reads an older snapshot, so keep the newer dictionary in the cache.
			return newDictionary(born)
		}
	}
	d := newDictionary(born)
	if query {
		cost, _ := d.cost()
		c.put(&cachedShard{key: key, dictionary: d, bytes: cost, queried: true})
	}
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
	d := g.dictionary(shard, record.Born, true)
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
			c.share(known)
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
		shard.queried = shard.queried || element.Value.(*cachedShard).queried
		c.remove(element)
	}
	c.cached[shard.key] = c.recent.PushFront(shard)
	c.bytes += shard.bytes
	if shard.writing != nil {
		shard.left = c.writers.PushFront(shard)
		c.writerBytes += shard.writerBytes
		if key, ofTenant := shard.key.dataShard(); ofTenant {
			if earlier := c.written[key]; earlier != nil {
				c.evictWriter(earlier)
			}
			c.written[key] = shard
		}
	}
	c.shrink()
}

func (c *Cache) shrink() {
	for c.writerBytes > min(c.limit/writersPart, mostWriterBytes) && c.writers.Len() > 0 {
		c.evictWriter(c.writers.Back().Value.(*cachedShard))
	}
	for c.bytes+c.writerBytes > c.limit && c.recent.Len() > 0 {
		c.remove(c.recent.Back())
	}
}

// evictWriter drops a shard's writer state. It keeps the dictionary if a query has read it, or if all queries of its
// time need it, because it is that of segments.
func (c *Cache) evictWriter(shard *cachedShard) {
	c.forgetWriter(shard)
	shard.dictionary.dropWriterIndex()
	if _, ofTenant := shard.key.dataShard(); ofTenant && !shard.queried {
		c.remove(c.cached[shard.key])
		return
	}
	c.share(shard)
}

// forgetWriter removes the writer's state from a cached shard, and returns that state.
func (c *Cache) forgetWriter(shard *cachedShard) *writing {
	w := shard.writing
	if w != nil {
		key, _ := shard.key.dataShard()
		delete(c.written, key)
		c.writers.Remove(shard.left)
		c.writerBytes -= shard.writerBytes
		shard.writing, shard.left = nil, nil
	}
	return w
}

func (c *Cache) remove(element *list.Element) {
	shard := c.recent.Remove(element).(*cachedShard)
	c.forgetWriter(shard)
	c.unshare(shard)
	delete(c.cached, shard.key)
	c.bytes -= shard.bytes
}

// Clear removes all of the group's shards from the cache. Call it after a transaction fails to commit, and after the group's
// state is replaced.
func (g *GroupCache) Clear() { g.removeIf(func(string) bool { return true }) }

// removeIf removes those of the group's shards whose names match, and returns them.
func (g *GroupCache) removeIf(matches func(name string) bool) (removed []*cachedShard) {
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	for element := c.recent.Front(); element != nil; {
		next := element.Next()
		if shard := element.Value.(*cachedShard); shard.key.group == g.group && matches(shard.key.shard) {
			removed = append(removed, shard)
			c.remove(element)
		}
		element = next
	}
	return removed
}
