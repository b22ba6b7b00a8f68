// Package outline keeps summaries of the data of wide tenants, which have many shards. A query reads the summaries, and then
// only those parts of the store that may hold what it asks for. See DESIGN.md.
package outline

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/accepted"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/storage/kv"
)

const (
	// Wide is the number of shards in one group from which a tenant gets an outline.
	Wide = 32
	// outlinesMax limits the outlines of a group, because each of them adds work to every segment.
	outlinesMax = 64
	// lifetime is the log time after which an outline is dropped, with the summaries that no query needs any more.
	lifetime = time.Hour
	// slotBytes and summaryBytes estimate the memory of a slot, and of a summary without its lists.
	slotBytes, summaryBytes = 48, 200

	ofTenants = clusterv1.Keyspace_KEYSPACE_TENANT
	ofStreams = clusterv1.Keyspace_KEYSPACE_STREAM
)

// kind says what holds a part of a tenant's data.
type kind uint8

const (
	ownShard     kind = iota // an index shard of the tenant
	segmentShard             // an index shard of segments
	pair                     // the waiting transfers of a stream, or the unindexed blocks of a data shard
)

// layerKey identifies the parts that differ only in their data shard.
type layerKey struct {
	kind      kind
	keyspace  clusterv1.Keyspace
	partition uint64
}

func layerOf(key index.ShardKey) layerKey {
	if key.Segments() {
		return layerKey{segmentShard, key.Keyspace, key.Partition}
	}
	return layerKey{ownShard, key.Keyspace, key.Partition}
}

// layer holds the slots of a layerKey, sorted by data shard.
type layer struct {
	slots []slot
	// changed is the greatest slot.changed. From that entry on, cover includes the data of all slots.
	changed uint64
	cover   index.Bounds
}

// slot holds what is known about one part.
type slot struct {
	shard uint32
	// changed is the Raft entry that has last changed the part, or is about to. The summary is valid for the states from
	// that entry on. It is nil until a query has read the part.
	changed uint64
	summary *summary
}

func (l *layer) find(shard uint32) (int, bool) {
	return slices.BinarySearchFunc(l.slots, shard, func(s slot, shard uint32) int { return cmp.Compare(s.shard, shard) })
}

// outline lists all parts of one tenant's data in a group.
type outline struct {
	tenant string
	width  int
	// from is the Raft entry after which every change is noted. The outline is of no use for earlier states.
	from    uint64
	expires int64
	// listing is true while a query lists the parts, and listed is true once that has succeeded.
	listing, listed bool
	// layers is nil if the outline was dropped, or did not fit into memory.
	layers map[layerKey]*layer
	bytes  int
}

// Set holds the outlines of a replica, for as long as only updates change its state. It is safe for concurrent use.
type Set struct {
	cache *index.GroupCache
	wide  int

	mu sync.RWMutex
	// outlines is nil once the set is closed.
	outlines map[string]*outline
	// begun is the last Raft entry of the updates that have started.
	begun uint64
}

// NewSet returns a set for the tenants with at least the given number of shards. It takes its memory from the cache.
func NewSet(cache *index.GroupCache, wide int) *Set {
	return &Set{cache: cache, wide: wide, outlines: map[string]*outline{}}
}

// Close drops all outlines for good. The set may be nil.
func (s *Set) Close() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.outlines {
		s.empty(o)
	}
	s.outlines = nil
}

func (s *Set) empty(o *outline) {
	s.cache.Reserve(-o.bytes)
	o.bytes = 0
	o.layers = nil
}

// Consider gives a tenant an outline if a query has met enough of its shards. In a full set, the tenant displaces one that
// is less than half as wide. The set may be nil.
func (s *Set) Consider(tenant string, shards int, logTime int64) {
	if s == nil || shards < s.wide || tenant == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outlines == nil || s.outlines[tenant] != nil {
		return
	}
	for _, o := range s.outlines {
		if len(s.outlines) == outlinesMax && 2*o.width < shards {
			s.empty(o)
			delete(s.outlines, o.tenant)
		}
	}
	if len(s.outlines) < outlinesMax {
		tenant = strings.Clone(tenant)
		s.outlines[tenant] = &outline{
			tenant: tenant, width: shards, from: s.begun, expires: logTime + int64(lifetime), layers: map[layerKey]*layer{},
		}
	}
}

// insert makes sure that a part has a slot, and returns its layer. If memory is short, it empties the outline and returns nil.
func (s *Set) insert(o *outline, key layerKey, shard uint32) *layer {
	if o.layers == nil {
		return nil
	}
	l := o.layers[key]
	if l == nil {
		l = &layer{cover: never}
		o.layers[key] = l
	}
	at, found := l.find(shard)
	if found {
		return l
	}
	if !s.cache.Reserve(slotBytes) {
		s.empty(o)
		return nil
	}
	o.bytes += slotBytes
	l.slots = slices.Insert(l.slots, at, slot{shard: shard})
	return l
}

// fill replaces a slot's summary. It reports false and changes nothing if memory is short.
func (s *Set) fill(o *outline, at *slot, with *summary) bool {
	growth := with.bytes() - at.summary.bytes()
	if growth != 0 && !s.cache.Reserve(growth) {
		return false
	}
	o.bytes += growth
	at.summary = with
	return true
}

// change identifies a part that an update has written. The tenant is empty if all tenants share the part.
type change struct {
	layerKey
	shard  uint32
	tenant string
}

// Update collects the changes of one write transaction.
type Update struct {
	set     *Set
	last    uint64
	changes map[change]struct{}
}

// Begin announces a transaction that applies the Raft entries up to the given one. It returns nil if the set is nil or has no
// outlines. Otherwise the caller must pass each write to Note, and call End before the commit.
func (s *Set) Begin(last uint64, logTime int64) *Update {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.begun = max(s.begun, last)
	for _, o := range s.outlines {
		if logTime > o.expires {
			s.empty(o)
			delete(s.outlines, o.tenant)
		}
	}
	if len(s.outlines) == 0 {
		return nil
	}
	return &Update{s, s.begun, map[change]struct{}{}}
}

// Note records a write.
func (u *Update) Note(write kv.Change) {
	key, owner, indexed := index.Changed(write)
	switch {
	case indexed:
		u.changes[change{layerOf(key), key.Shard, cmp.Or(owner, key.Tenant)}] = struct{}{}
	case len(write.Path) != 2:
	case bytes.Equal(write.Path[0], accepted.Name()):
		if of, err := heads.PairOf(write.Path[1]); err == nil {
			u.changes[change{layerKey{kind: pair, keyspace: ofTenants}, of.Shard, of.Tenant}] = struct{}{}
		}
	case bytes.Equal(write.Path[0], outbox.Name()):
		if shard, tenant, err := outbox.StreamOf(write.Path[1]); err == nil {
			u.changes[change{layerKey{kind: pair, keyspace: ofStreams}, shard, tenant}] = struct{}{}
		}
	}
}

// End marks the changed parts in all outlines. The update may be nil.
func (u *Update) End(w *index.Writer) {
	if u == nil {
		return
	}
	s := u.set
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range u.changes {
		if c.tenant == "" {
			for _, o := range s.outlines {
				u.mark(o, c, w)
			}
		} else if o := s.outlines[c.tenant]; o != nil {
			u.mark(o, c, w)
		}
	}
}

func (u *Update) mark(o *outline, c change, w *index.Writer) {
	l := o.layers[c.layerKey]
	if c.tenant != "" || !o.listed { // until the parts are listed, any shared part may turn out to be one of them
		l = u.set.insert(o, c.layerKey, c.shard)
	}
	if l == nil {
		return
	}
	i, found := l.find(c.shard)
	if !found {
		return
	}
	at := &l.slots[i]
	at.changed = u.last
	l.changed = u.last
	l.cover = always
	// Every shard gets segments all the time, so queries would have to read nearly all of them again.
	var next *summary
	if old := at.summary; old != nil && c.kind == segmentShard {
		if share := w.ShareOf(shardKey(c.layerKey, o.tenant, c.shard), o.tenant); share.Found {
			next = &summary{Share: share, point: old.point}
			if share.Born == old.Born && share.Series == old.Series && !share.Unlisted {
				next.values = old.values
			}
		}
	}
	u.set.fill(o, at, next) // the summary does not grow, so this cannot fail
}
