// Package importer copies the index of a stock Pyroscope metastore into a cluster, and verifies the result. Its steps are:
//
//	survey    read the whole source to count rows, and to find damage and tombstones
//	pause     pause compaction, so that no block is compacted while others are still being added
//	check     require that the cluster holds no blocks other than the source's
//	announce  report how much of the source is past its retention period, and will need an approval
//	add       add the missing blocks, in batches
//	verify    read each block back and compare it; check that the cluster holds no others
//	bury      import the tombstones, except those that would delete a live block
//	report    report what retention is about to remove, and what needs an approval
//	resume    resume compaction
//
// Every step is idempotent, so an interrupted import is simply run again. The source is streamed: memory use grows with its
// tenants and tombstones, but not with its blocks.
package importer
