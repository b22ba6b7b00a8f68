package index

// Compaction removes a shard's oldest blocks, but the postings tree and its cached top (see frontier) keep referring to them. Looking
// for such a block is slow, because the store steps over every deleted row between it and the first remaining block. So readers
// remember how many of the shard's first blocks are gone, and later searches skip those blocks and their nodes.

// removedBlocks says that all blocks with numbers below removedBlocks.below have been removed. That holds from the given revision of
// the shard on, until the shard is renumbered.
type removedBlocks struct {
	below    uint32
	revision uint64
}

// knownRemoved returns a number below which the reader's snapshot has no blocks. s.terms must be loaded.
func (s *shardView) knownRemoved() uint32 {
	known := s.terms.dictionary.removed.Load()
	if known == nil || known.revision > s.record.Revision {
		return 0
	}
	return known.below
}

// findRemoved looks for the shard's first remaining block, and remembers it for later searches. It starts after the blocks that are
// known to be removed, so each deleted row is stepped over only once.
func (s *shardView) findRemoved() {
	kept := &s.terms.dictionary.removed
	known, from := kept.Load(), uint32(0)
	if known != nil {
		if known.revision >= s.record.Revision {
			return // this snapshot shows no further removed blocks
		}
		from = known.below
	}
	entries := entryCursor{cursor: s.rows().LendingCursor()}
	defer entries.cursor.Release()
	below, stored := entries.seek(from)
	if stored == nil {
		below = s.record.Next
	}
	if below > from {
		kept.CompareAndSwap(known, &removedBlocks{below, s.record.Revision}) // fails harmlessly if a concurrent query has stored its result first
	}
}
