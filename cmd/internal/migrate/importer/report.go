package importer

// listedMax limits how many problems of each kind are listed individually.
const listedMax = 20

// Report is what an import found and did.
type Report struct {
	Source     SourceReport     `json:"source"`
	Blocks     BlocksReport     `json:"blocks"`
	Verified   *VerifyReport    `json:"verified,omitempty"`
	Tombstones TombstonesReport `json:"tombstones"`
	// Expiring counts the data that the next retention sweeps will remove, across the whole cluster.
	Expiring ExpiringReport `json:"retention_removes_next"`
	// AwaitingApproval counts the data that retention removes only after an approval. A segment whose tenants have different
	// retention periods is counted once for each period.
	AwaitingApproval ExpiringReport `json:"retention_awaits_approval"`
	// PausedHere lists the groups whose compaction the import paused and did not resume. PausedBefore lists the groups that were
	// already paused, and stay paused.
	PausedHere   []uint64 `json:"paused_by_import,omitempty"`
	PausedBefore []uint64 `json:"paused_before,omitempty"`
	Seconds      float64  `json:"seconds"`
}

// SourceReport is what the source holds.
type SourceReport struct {
	Name string `json:"name"`
	// Term and Index identify the source's last applied Raft entry. They are 0 if unknown.
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
	// Blocks counts the blocks to import, and ObjectBytes is the size of their objects.
	Blocks      uint64 `json:"blocks"`
	ObjectBytes uint64 `json:"object_bytes"`
	// BuriedBlocks counts the blocks that have a tombstone. They are skipped, because their data was compacted into other blocks.
	BuriedBlocks uint64 `json:"blocks_under_tombstones"`
	Partitions   uint64 `json:"partitions"`
	Tenants      uint64 `json:"tenants"`
	Shards       uint64 `json:"shards"`
	EmptyShards  uint64 `json:"empty_shards"`
	// DamagedRows counts the unusable rows, and Damage describes the first few.
	DamagedRows uint64   `json:"damaged_rows"`
	Damage      []string `json:"damage,omitempty"`
	// The source's compaction queue is only counted. The cluster builds its own queue as the blocks are added.
	Queued          uint64 `json:"queue_entries"`
	QueuedStale     uint64 `json:"queue_entries_without_block"`
	BlockTombstones uint64 `json:"tombstones_of_blocks"`
	ShardTombstones uint64 `json:"tombstones_of_shards"`
}

// BlocksReport counts the outcomes of importing the source's blocks.
type BlocksReport struct {
	Added uint64 `json:"added"`
	// Known counts the blocks that the cluster already had.
	Known   uint64  `json:"known"`
	Refused uint64  `json:"refused"`
	Seconds float64 `json:"seconds"`
}

// TombstonesReport counts the outcomes of importing the source's tombstones.
type TombstonesReport struct {
	Added uint64 `json:"added"`
	Held  uint64 `json:"held"`
	// Live counts the tombstones that were skipped, because they would delete objects of blocks in the source or the cluster.
	Live    uint64 `json:"left_out"`
	Refused uint64 `json:"refused"`
}

// ExpiringReport counts what is past its retention period.
type ExpiringReport struct {
	Shards uint64 `json:"shards"`
	Blocks uint64 `json:"blocks"`
}

// VerifyReport compares the source with the cluster.
type VerifyReport struct {
	Blocks    uint64 `json:"blocks"`
	Equal     uint64 `json:"equal"`
	Missing   uint64 `json:"missing"`
	Different uint64 `json:"different"`
	// Others counts the cluster's blocks that the source does not have.
	Others uint64 `json:"others"`
	// SourceSum and ClusterSum are the sums of all blocks' checksums, in hexadecimal.
	SourceSum  string `json:"source_checksum"`
	ClusterSum string `json:"cluster_checksum"`
	// A place is a combination of partition, tenant and shard. Places counts the places that were compared, PlacesDiffer counts
	// those that differ, and Differences lists the first few that differ.
	Places       uint64        `json:"places"`
	PlacesDiffer uint64        `json:"places_that_differ"`
	Differences  []PlaceReport `json:"differences,omitempty"`
}

// PlaceReport compares the blocks of a partition, tenant and shard.
type PlaceReport struct {
	Place      string `json:"place"`
	Blocks     uint64 `json:"blocks"`
	Missing    uint64 `json:"missing"`
	Different  uint64 `json:"different"`
	SourceSum  string `json:"source_checksum"`
	ClusterSum string `json:"cluster_checksum"`
}
