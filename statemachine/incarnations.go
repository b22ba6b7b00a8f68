package statemachine

import (
	"math"
	"sync/atomic"

	"github.com/skerrydb/skerry/statemachine/outbox"
)

// incarnations caches the incarnation numbers of streams, which grow when a stream is restored from a backup. Without the cache, each query would read
// one row for each stream that ever held data of its tenant. An incarnation does not change while the group owns the stream; see streamCaches.
//
// A slot holds a stream's number in its upper half and the incarnation, which is never 0, in its lower half.
type incarnations [1024]atomic.Uint64

// of returns the incarnation of a stream that the group owns. A nil cache reads it each time.
func (c *incarnations) of(table outbox.View, shard uint32) (uint64, error) {
	if c == nil {
		stream, err := table.Stream(shard)
		return stream.Incarnation, err
	}
	slot := &c[shard%uint32(len(c))]
	if held := slot.Load(); held != 0 && uint32(held>>32) == shard {
		return held & math.MaxUint32, nil
	}
	stream, err := table.Stream(shard)
	if err == nil && stream.Incarnation <= math.MaxUint32 {
		slot.Store(uint64(shard)<<32 | stream.Incarnation)
	}
	return stream.Incarnation, err
}
