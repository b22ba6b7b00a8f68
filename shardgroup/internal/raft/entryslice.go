package raft

import _ "unsafe" // for go:linkname

// Whenever a replica has applied all its entries, dragonboat allocates a new slice for the next 512, which takes 40 KB.
// A group has one entry in flight, so that happens for each entry. Dragonboat reads these two sizes only from a file in
// the working directory, so they are set here by name. They are only capacities: the slice still grows as needed.

//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

// For each heartbeat response of a lagging follower, a leader reads maxEntrySize from its log, on the goroutine that
// steps all groups. With the default of 64 MiB, adding replicas to a busy node cost it gigabytes and its leaderships.
//
//go:linkname maxEntrySize github.com/lni/dragonboat/v4/internal/raft.maxEntrySize
var maxEntrySize uint64

// replacedEntrySize is 0 if dragonboat no longer has that variable.
var replacedEntrySize = maxEntrySize

func init() {
	maxEntrySize = 1 << 20 // A larger entry is sent alone.
	entrySliceSize = 4
	minEntrySliceSize = 1
}
