package rebuild

import (
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/removed"
)

// Tombstones records which objects a cluster has scheduled for deletion. The zero value is empty and ready to use.
type Tombstones struct {
	// blocks has the objects that a tombstone names. The value is false if an undo of retention may still withdraw it.
	blocks map[blockobject.Location]bool
	// ofRetention has those of the named objects that retention has removed, each with the end of its time for an undo.
	ofRetention map[blockobject.Location]time.Time
	// before maps a directory to a time in Unix milliseconds. All older objects in the directory are to be deleted.
	before map[directory]uint64
	// Removed starts with the deletions that the cluster knows. A scan adds the bucket's other records.
	Removed removed.Facts
}

type directory struct {
	kind  blockobject.Kind
	shard uint32
	name  string
}

// Note records a tombstone.
func (t *Tombstones) Note(tombstone *metastorev1.Tombstones) { t.note(tombstone, true, time.Time{}) }

// NoteExpired records a tombstone of retention that no undo could withdraw from the given time on.
func (t *Tombstones) NoteExpired(tombstone *metastorev1.Tombstones, since time.Time) {
	t.note(tombstone, true, since)
}

// NoteUndoable records a tombstone that an undo of retention may still withdraw.
func (t *Tombstones) NoteUndoable(tombstone *metastorev1.Tombstones) {
	t.note(tombstone, false, time.Time{})
}

func (t *Tombstones) note(tombstone *metastorev1.Tombstones, final bool, since time.Time) {
	if t.blocks == nil {
		t.blocks, t.before = map[blockobject.Location]bool{}, map[directory]uint64{}
		t.ofRetention = map[blockobject.Location]time.Time{}
	}
	if blocks := tombstone.GetBlocks(); blocks != nil {
		for _, text := range blocks.GetBlocks() {
			if id, err := metastorev1.ParseID(text); err == nil {
				at := blockobject.Of(blocks.GetTenant(), blocks.GetShard(), blocks.GetCompactionLevel(), id)
				t.blocks[at] = t.blocks[at] || final
				if !since.IsZero() {
					t.ofRetention[at] = since
				}
			}
		}
	}
	if shard := tombstone.GetShard(); shard != nil {
		level := uint32(1)
		if shard.GetTenant() == "" {
			level = 0
		}
		at := blockobject.Of(shard.GetTenant(), shard.GetShard(), level, ulid.ULID{})
		end := (shard.GetTimestamp() + shard.GetDuration()) / int64(time.Millisecond)
		key := directory{at.Kind, at.Shard, at.Directory}
		t.before[key] = max(t.before[key], uint64(max(0, end)))
	}
}

// NameUndoable reports whether a tombstone that an undo of retention may still withdraw names a block.
func (t *Tombstones) NameUndoable() bool {
	return slices.Contains(slices.Collect(maps.Values(t.blocks)), false)
}

func (t *Tombstones) name(location blockobject.Location) bool {
	_, named := t.blocks[location]
	return named
}

// undoable reports whether retention has removed a block by name, and an undo may still bring it back. Backups lack such
// tombstones, so in a catch-up it is that of a surviving group, and can be trusted.
func (t *Tombstones) undoable(location blockobject.Location) bool {
	return t.name(location) && !t.blocks[location]
}

// cover reports whether a tombstone names an object, or is for a partition of its directory that ends after its id's time.
func (t *Tombstones) cover(location blockobject.Location) bool {
	end := t.before[directory{location.Kind, location.Shard, location.Directory}]
	return t.name(location) || location.ID.Time() < end
}
