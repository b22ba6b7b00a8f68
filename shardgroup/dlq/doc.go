// Package dlq recovers dead letters: block metadata that a segment-writer could not add, and left in the object store instead.
//
//	dlq/<shard>/<tenant or "anonymous">/<ULID>/meta.pb
//
//	one lister for each process             one lane for each group that it leads
//	dlq/ ─► shards ─► tenants ─► whose? ──► list ─► read ─► add ─► delete
//	                                                 │        └ failed: later, slower each time
//	                                                 └ bad: dlq-rejected/…, then delete
//
// The package is level-triggered: the object store is the source of truth, and the state in memory only saves work. Any number of
// processes may recover the same entries, because adding a block twice changes nothing.
//
// This package is a part of the Skerry server, and is not meant for other programs; its released names keep working.
package dlq
