// Package pyroscopedb reads the database of a stock Pyroscope v2 metastore, from a BoltDB file or from a Raft snapshot that
// contains one. It never modifies its input. The layout of the buckets is:
//
//	partition / start ns (8) | duration s (4) / tenant, or "-" / shard (4)
//	    .index    min and max time of data; not needed
//	    .strings  index of the first string (4) → count (4), then length (4) and bytes of each
//	    ULID      → BlockMeta without string table, which refers to the shard's
//	compaction_block_queue / Raft index (8) | ULID → time (8) | level (4) | shard (4) | tenant
//	compaction_job_plan    / name → CompactionJobPlan
//	compaction_job_state   / name → CompactionJobState; not needed
//	tombstones             / Raft index (8) | time (8) | name → Tombstones
//	raft                   / term.applied_index → term (8) | index (8)
//
// Rows are validated one by one. A damaged row is reported as a *DamageError and skipped. Any other error ends the iteration.
package pyroscopedb
