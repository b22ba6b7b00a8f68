package raft

import _ "unsafe" // for go:linkname

// Whenever a replica has applied all its entries, dragonboat allocates a new slice for the next 512, which takes 40 KB.
// A group has one entry in flight, so that happens for each entry. Dragonboat reads these two sizes only from a file in
// the working directory, so they are set here by name. They are only capacities: the slice still grows as needed.

//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

func init() {
	entrySliceSize = 4
	minEntrySliceSize = 1
}
