// Package kv is a transactional key-value store with nested buckets and cursors. It offers bbolt's API and semantics on top of
// one shared Pebble instance. Other programs may import this package.
//
// An Engine is a store directory. It holds any number of namespaces, and each namespace is a separate database with its own
// writer. A Raft group keeps its state in one namespace. Open creates an engine with a single namespace, for programs that
// want a standalone database.
//
//	Engine ─ one directory, one Pebble
//	  ├─ DB (namespace 1) ─ Tx ─ Bucket ─ Bucket … ─ Cursor
//	  ├─ DB (namespace 2)
//	  └─ …
//
// A read transaction is a snapshot, so it never blocks and is never blocked. A write transaction collects its writes in a
// batch and can read them immediately. Commit applies the batch atomically, together with a row that holds the commit's ID.
//
// What survives a crash depends on EngineOptions.Durability. With NoWAL, the default for engines, each namespace recovers to
// the state after some earlier commit. A caller that needs more must replay its own log from that commit, and call Sync before
// it truncates that log.
//
// Reads panic if files are corrupt or missing. bbolt's signatures cannot return an error, and an unreadable row must not look
// like a missing row.
//
// The package never interprets values, and runs no background work other than Pebble's. DESIGN.md explains the row layout.
package kv
