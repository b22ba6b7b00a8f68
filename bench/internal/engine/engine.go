// Package engine runs a group's state machine in this process, on a choice of storage engines. It applies real log entries and serves
// real queries, without Raft or gRPC. The rest of the benchmark uses it like a connection to a metastore.
//
// The comparison is between storage engines under Skerry's index, not between index designs. bbolt gets no layout of its own: each row
// has its full path as the key, which Pebble's tables compress and bbolt's pages do not. Nested buckets would cost a page each, and
// are not used. bbolt's strengths are used: returned values are not copied, the file is mapped once for 32 GiB, and a restore fills
// pages to 95 % in key order. Both engines use kv's snapshot streams. bbolt could copy its file instead, which would be as fast as the
// disk and as large as the file.
package engine

import (
	"path/filepath"

	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/boltrows"
)

// The names of the engines. The "-sync" variants sync each entry. The others rely on a Raft log for durability, as a metastore does;
// for bbolt that means NoSync, NoGrowSync, NoFreelistSync and the hash-map free list. Without a log, a machine crash leaves Pebble in
// an older consistent state, but may corrupt an unsynced bbolt file.
const (
	Pebble     = "pebble"
	Bbolt      = "bbolt"
	PebbleSync = "pebble-sync"
	BboltSync  = "bbolt-sync"
)

// Names returns the names of all engines.
func Names() []string { return []string{Pebble, Bbolt, PebbleSync, BboltSync} }

// openStore opens an engine in a directory, with the same memory settings as a node.
func openStore(name, dir string) (*kv.Engine, error) {
	options := kv.EngineOptions{Durability: kv.NoWAL}
	if name == PebbleSync || name == BboltSync {
		options.Durability = kv.WALSync
	}
	if name == Pebble || name == PebbleSync {
		return kv.OpenEngine(filepath.Join(dir, "store"), options)
	}
	store, err := boltrows.Open(filepath.Join(dir, "store"), boltrows.Options{})
	if err != nil {
		return nil, err
	}
	return kv.EngineOver(store, dir, options)
}
