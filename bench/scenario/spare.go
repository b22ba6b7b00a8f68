package scenario

import (
	"slices"
	"sync"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/internal/check"
)

// spareBlocks holds the blocks that match a query, but lack its hinted service. A correct response has each of them
// once or not at all: Skerry leaves out all of them, and Pyroscope's metastore those of other shards. It is nil for a
// query without a hint, and is safe for concurrent use.
type spareBlocks struct {
	g     *generate.Generator
	query check.Query

	mu sync.Mutex
	// hashes covers the blocks with an index below known.
	known  uint64
	hashes map[uint64]bool
}

func newSpareBlocks(g *generate.Generator, query check.Query, stored uint64) *spareBlocks {
	if query.Service == "" {
		return nil
	}
	s := &spareBlocks{g: g, query: query, hashes: map[uint64]bool{}}
	s.extend(stored)
	return s
}

func (s *spareBlocks) extend(last uint64) {
	if last <= s.known {
		return
	}
	unhinted, h := s.query, check.NewHasher()
	unhinted.Service = ""
	for _, block := range s.g.Matching(&unhinted, s.known, last) {
		s.hashes[h.Block(block)] = true
	}
	for _, block := range s.g.Matching(&s.query, s.known, last) {
		delete(s.hashes, h.Block(block))
	}
	s.known = last
}

// without removes each spare block from a response once, given that the blocks below an index have been sent.
func (s *spareBlocks) without(response []hashedBlock, sent uint64) []hashedBlock {
	if s == nil {
		return response
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.extend(sent)
	seen := map[uint64]bool{}
	return slices.DeleteFunc(response, func(block hashedBlock) bool {
		if !s.hashes[block.hash] || seen[block.hash] {
			return false
		}
		seen[block.hash] = true
		return true
	})
}
