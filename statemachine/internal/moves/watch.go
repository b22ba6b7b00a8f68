package moves

import (
	"bytes"
	"encoding/binary"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// Changed calls fn with the names of the range's rows that a transaction is about to write or delete. For a dropped index shard
// it passes the shard's name, without a row key.
func Changed(rows Rows, change kv.Change, fn func(name []byte)) error {
	for _, t := range tables {
		if !bytes.Equal(change.Path[0], t.bucket(rows.of.GetKeyspace())) {
			continue
		}
		name, err := changedShard(rows.of, change), error(nil)
		if t.tag != tagShards {
			name, err = changedFlat(rows, t, change)
		}
		if err != nil {
			return err
		}
		if name != nil {
			fn(name)
		}
	}
	return nil
}

func changedShard(of *clusterv1.Range, change kv.Change) []byte {
	if len(change.Path) < 2 || len(change.Path[1]) < 8 || !of.Contains(binary.BigEndian.Uint64(change.Path[1])) {
		return nil
	}
	name := shardName(change.Path[1])
	switch {
	case len(change.Path) == 3:
		return append(name, change.Path[2]...)
	case change.Gone:
		return name
	}
	return nil // a new index shard needs no name, because its rows are reported one by one
}

func changedFlat(rows Rows, t table, change kv.Change) ([]byte, error) {
	if change.Bucket || len(change.Path) != 2 || !t.covers(rows.of, change.Path[1]) {
		return nil, nil
	}
	key := change.Path[1]
	name := rows.name(t.tag, key)
	var value []byte
	var err error
	if change.Gone {
		value, err = rows.Get(name) // read the value before it is deleted
	} else {
		value, err = t.read(rows, key, change.Value)
	}
	if value == nil || err != nil {
		return nil, err
	}
	return name, nil
}
