// Package engine runs a group's state machine in this process, on a choice of storage engines. It applies real log entries and serves
// real queries, without Raft or gRPC. The rest of the benchmark uses it like a connection to a metastore.
//
// The package compares storage engines underneath Skerry's index; it does not compare index designs. So bbolt gets the same key layout
// as Pebble: each row has its full path as the key. Pebble's tables compress these long keys, and bbolt's pages do not. Nested bbolt
// buckets are not used, because each would cost a page.
//
// The benchmark does use bbolt's strengths: returned values are not copied, the file is memory-mapped once with a size of 32 GiB, and
// a restore writes in key order and fills pages to 95 %. Both engines write snapshots in the stream format of package kv. bbolt could
// copy its file instead. Such a snapshot would be written as fast as the disk allows, and be as large as the file.
package engine

import (
	"path/filepath"

	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/boltrows"
)

// These are the names of the engines. The "-sync" variants sync to disk after each entry. The other variants rely on a Raft log for
// durability, as a metastore does. For bbolt that means NoSync, NoGrowSync, NoFreelistSync and the hash-map free list. Without a Raft
// log, the two unsynced engines are not equally safe: a machine crash leaves Pebble in an older but consistent state, but may corrupt
// a bbolt file.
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
