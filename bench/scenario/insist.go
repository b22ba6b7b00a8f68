package scenario

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/internal/retry"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Gaps holds the longest intervals in which no add was acknowledged.
type Gaps struct {
	// All is the longest gap over all adds. Shard is the longest gap within a single shard.
	All, Shard time.Duration
}

// gaps tracks the intervals between acknowledgements.
type gaps struct {
	mu    sync.Mutex
	last  time.Time
	shard map[uint32]time.Time
	most  Gaps
}

func newGaps(began time.Time) *gaps { return &gaps{last: began, shard: map[uint32]time.Time{}} }

func (g *gaps) acknowledged(shard uint32, at time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.most.All = max(g.most.All, at.Sub(g.last))
	g.last = at
	if before, some := g.shard[shard]; some {
		g.most.Shard = max(g.most.Shard, at.Sub(before))
	}
	g.shard[shard] = at
}

func (g *gaps) longest() Gaps {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.most
}

const (
	// The timeout of one attempt, and the pause before the next address is tried.
	insistAttempt = 5 * time.Second
	insistPause   = 5 * time.Millisecond
)

// Insist adds new blocks, and retries each block at one address after another until it is acknowledged. A block's latency includes all
// its attempts. Insist also returns the longest gaps between acknowledgements.
func (s *Session) Insist(ctx context.Context, o pace.Options) (*pace.Measurement, Gaps, error) {
	watched := newGaps(time.Now())
	write := s.writer(o.Callers, s.insist, func(shard uint32) { watched.acknowledged(shard, time.Now()) })
	m, err := pace.Run(ctx, o, write)
	return m, watched.longest(), cmp.Or(err, ctx.Err())
}

func (s *Session) insist(ctx context.Context, caller int, request *metastorev1.AddBlockRequest) error {
	for attempt, began := 0, time.Now(); ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, min(s.timeout, insistAttempt))
		_, err := s.index(caller+attempt).AddBlock(limited, request)
		cancel()
		if err == nil || time.Since(began) > retryTimeout {
			return err
		}
		if !retry.Pause(ctx, insistPause) {
			return errors.Join(err, ctx.Err())
		}
	}
}
