package index

import "slices"

// A tenant's data shard usually has the same strings and series in one partition as in the next. Cached dictionaries with equal
// contents therefore share them, and a query matches its selector only once against them.

// sharedTerms holds the contents of equal dictionaries. Its slices have no spare capacity, so a dictionary that grows copies
// them first (invariant shared-terms-never-change).
type sharedTerms struct {
	key     sharedKey
	strings []string
	series  seriesList
	// The cache counts bytes once, for as long as there are users, and deducts them from the cost of each user.
	bytes, users int
}

// sharedKey finds the contents that a dictionary is most likely equal to: the latest of its data shard with the same counts.
type sharedKey struct {
	dataShard       cacheKey
	strings, series int
}

// sharedOverhead is the memory of a sharedTerms and its place in the map.
const sharedOverhead = 200

// share makes a tenant's dictionary use shared contents, unless it is being written. The caller must hold c.mu.
func (c *Cache) share(shard *cachedShard) {
	dataShard, ofTenant := shard.key.dataShard()
	if !ofTenant || shard.writing != nil {
		return
	}
	d := shard.dictionary
	d.mu.Lock()
	defer d.mu.Unlock()
	key := sharedKey{dataShard, len(d.strings), d.series.len()}
	if shard.shared != nil && shard.shared.key == key {
		return
	}
	c.unshare(shard)
	t := c.shared[key]
	if t == nil || !slices.Equal(t.strings, d.strings) || !t.series.equal(d.series) {
		t = &sharedTerms{key: key, strings: exact(d.strings), series: seriesList{exact(d.series.refs), exact(d.series.ends)}}
		t.bytes = d.bytes + t.series.bytes()
		c.shared[key] = t
		c.bytes += t.bytes + sharedOverhead
	}
	spare := d.series.bytes() - t.series.bytes()
	d.strings, d.series, d.byString = t.strings, t.series, nil // The map's keys would keep the dictionary's own text alive.
	shard.shared, shard.bytes = t, shard.bytes-spare
	t.users++
	c.bytes -= t.bytes + spare
}

// unshare ends a cached shard's use of shared contents. The caller must hold c.mu.
func (c *Cache) unshare(shard *cachedShard) {
	t := shard.shared
	if t == nil {
		return
	}
	shard.shared = nil
	c.bytes += t.bytes
	if t.users--; t.users == 0 {
		c.bytes -= t.bytes + sharedOverhead
		if c.shared[t.key] == t {
			delete(c.shared, t.key)
		}
	}
}

// exact returns a copy without spare capacity.
func exact[T any](s []T) []T { return slices.Clip(slices.Clone(s)) }

// sameSlice reports whether two slices are the same memory, and not empty.
func sameSlice[T any](a, b []T) bool { return len(a) == len(b) && len(a) > 0 && &a[0] == &b[0] }

func (l seriesList) equal(other seriesList) bool {
	return slices.Equal(l.refs, other.refs) && slices.Equal(l.ends, other.ends)
}
