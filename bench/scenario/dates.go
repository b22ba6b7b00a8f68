package scenario

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// dates gives a deployment's new segments the current time, as segment-writers do. Only loads with compaction use it,
// because the other checks calculate each block from its index.
type dates struct {
	on atomic.Bool
	// open maps the index of each unacknowledged segment to its time, because a retry must send the same segment.
	open sync.Map
}

// block returns the block to add for an index.
func (s *Session) block(i uint64) *metastorev1.BlockMeta {
	if !s.dates.on.Load() {
		return s.g.Block(i)
	}
	at, _ := s.dates.open.LoadOrStore(i, time.Now().UnixMilli())
	return s.g.BlockAt(i, at.(int64))
}

func (s *Session) acknowledged(i uint64) {
	s.ledger.acknowledged(i)
	s.dates.open.Delete(i)
}

// newest returns a time that no profile in the given number of blocks exceeds, whichever run has added them.
func (s *Session) newest(blocks uint64) int64 {
	return max(s.g.At(blocks), time.Now().UnixMilli()) + generate.SegmentSpan
}
