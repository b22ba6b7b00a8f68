package index

import (
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/storage/kv"
)

// Absent returns those of the given blocks of a tenant and data shard that are not indexed.
func (r Reader) Absent(tenant string, shardNumber uint32, ids []ulid.ULID) (absent []ulid.ULID) {
	var shard *kv.Bucket
	for i, id := range ids {
		if i == 0 || PartitionOf(id) != PartitionOf(ids[i-1]) {
			key := KeyOf(id, tenant, shardNumber)
			shard = r.tx.BucketAt(rootName(key.Keyspace), key.encode())
		}
		if shard == nil || shard.Get(idKey(id)) == nil {
			absent = append(absent, id)
		}
	}
	return absent
}

// HasBelow reports whether a shard has a block below the given compaction level whose id has the same time as the given id.
func (r Reader) HasBelow(key ShardKey, level uint32, id ulid.ULID) (bool, error) {
	shard := r.tx.BucketAt(rootName(key.Keyspace), key.encode())
	if shard == nil {
		return false, nil
	}
	const timeBytes = 6
	cursor := shard.PrefixCursor(append([]byte{tagID}, id[:timeBytes]...))
	defer cursor.Release()
	for k, number := cursor.First(); k != nil; k, number = cursor.Next() {
		found, err := infoOf(shard.Get(append([]byte{tagBlock}, number...)))
		if err != nil || found.Level < level {
			return err == nil, wrap(key, err)
		}
	}
	return false, nil
}
