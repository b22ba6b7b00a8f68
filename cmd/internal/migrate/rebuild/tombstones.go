package rebuild

import (
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Tombstones records which objects a cluster has scheduled for deletion. The zero value is empty and ready to use.
type Tombstones struct {
	blocks map[blockobject.Location]bool
	// before maps a directory to a time in Unix milliseconds. All older objects in the directory are to be deleted.
	before map[directory]uint64
	// Services holds the cluster's deleted services. Footers still list them, but compaction results do not have their profiles.
	Services raftlogv1.ServiceCutoffs
}

type directory struct {
	kind  blockobject.Kind
	shard uint32
	name  string
}

// Note records a tombstone.
func (t *Tombstones) Note(tombstone *metastorev1.Tombstones) {
	if t.blocks == nil {
		t.blocks, t.before = map[blockobject.Location]bool{}, map[directory]uint64{}
	}
	if blocks := tombstone.GetBlocks(); blocks != nil {
		for _, text := range blocks.GetBlocks() {
			if id, err := metastorev1.ParseID(text); err == nil {
				t.blocks[blockobject.Of(blocks.GetTenant(), blocks.GetShard(), blocks.GetCompactionLevel(), id)] = true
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

func (t *Tombstones) cover(location blockobject.Location) bool {
	return t.blocks[location] || location.ID.Time() < t.before[directory{location.Kind, location.Shard, location.Directory}]
}
