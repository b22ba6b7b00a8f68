package raft

import (
	"context"
	"sync/atomic"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/pace"
)

// lane is a command's priority. An entry has room for the waiting writes, and for one small piece of other work. So a
// write waits for at most two pieces, and no lane starves (invariant writes-pass-background-work).
type lane int

const (
	foreground lane = iota
	// The size of a background command shows its cost, so several small ones make a piece.
	background
	// A bulk command is a piece by itself, because a few bytes may remove hundreds of blocks.
	bulk
)

// pieceBytes limits the background commands of an entry. A larger command is the entry's only one.
const pieceBytes = 256 << 10

type backgroundKey struct{}

// InBackground marks a context whose adds no segment-writer waits for.
func InBackground(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

func inBackground(ctx context.Context) bool { return ctx.Value(backgroundKey{}) != nil }

func laneOf(ctx context.Context, kind raftlogv1.Kind) lane {
	switch kind {
	case raftlogv1.Kind_KIND_ADD_BLOCK, raftlogv1.Kind_KIND_ADD_TENANT_BLOCK:
		if !inBackground(ctx) {
			return foreground
		}
	case raftlogv1.Kind_KIND_CLAIM_LEADERSHIP, raftlogv1.Kind_KIND_MOVE_RANGE: // Writes wait while a range is fenced.
		return foreground
	case raftlogv1.Kind_KIND_DELETE_TENANT, raftlogv1.Kind_KIND_INDEX_BLOCKS, raftlogv1.Kind_KIND_DECIDE_RETENTION,
		raftlogv1.Kind_KIND_SWEEP_RETENTION, raftlogv1.Kind_KIND_SWEEP_BLOCKS, raftlogv1.Kind_KIND_SWEEP_ORPHANS:
		return bulk
	}
	return background
}

// room is the space in an entry for one lane. Once a command does not fit, no later one does, which keeps their order.
type room struct {
	commands, bytes int
	used, full      bool
}

func (r *room) admits(bytes int) bool {
	r.full = r.full || r.commands == 0 || r.used && bytes > r.bytes
	if r.full {
		return false
	}
	r.used = true
	r.commands--
	r.bytes -= bytes
	return true
}

const (
	// The idle commit time is the shortest of the last one or two windows.
	commitWindow = 15 * time.Second
	// Even on an idle node a write waits for the entry in flight and for its own, whose times vary.
	idleCommits = 3
	// Pieces grow by their own size for each pieceCommit that an idle commit takes, up to pieceScaleMax times.
	pieceCommit, pieceScaleMax = 10 * time.Millisecond, 8
)

// commitTimes estimates how long a commit takes without load. That tells a slow disk or network from an overload.
type commitTimes struct {
	idle atomic.Int64
	// Only the goroutine that sends entries uses these. shortest is the best time of the window that began at began.
	began    time.Time
	shortest time.Duration
}

func (c *commitTimes) note(took time.Duration, now time.Time) {
	idle := time.Duration(c.idle.Load())
	if c.began.IsZero() {
		c.shortest = took
	}
	if now.Sub(c.began) > commitWindow {
		idle = c.shortest
		c.shortest = took
		c.began = now
	}
	c.shortest = min(c.shortest, took)
	c.idle.Store(int64(min(idle, took)))
}

func (c *commitTimes) delay(took time.Duration) time.Duration {
	return took - idleCommits*time.Duration(c.idle.Load())
}

func (c *commitTimes) pieceScale() int {
	return min(max(1, int(time.Duration(c.idle.Load())/pieceCommit)), pieceScaleMax)
}

// Delay returns the part of a proposal's duration that load has caused. It may be negative.
func (g *Replica) Delay(took time.Duration) time.Duration { return g.batcher.commits.delay(took) }

// PieceScale is the factor by which proposers enlarge their pieces of background work. Where commits are slow, small
// pieces would cost throughput, and save the writes little.
func (g *Replica) PieceScale() int { return g.batcher.commits.pieceScale() }

// noteDelay tells the pace how long an applied entry's oldest write has taken, or else the entry itself.
func (b *batcher) noteDelay(batch []*proposal, sent time.Time) {
	now, oldest := time.Now(), sent
	work := 0
	for _, p := range batch {
		switch {
		case p.lane == bulk:
			work += pieceBytes
		case p.lane == background:
			work += p.size
		case p.queued.Before(oldest):
			oldest = p.queued
		}
	}
	// If large pieces counted, their own time would pass for a slow disk, and make the next ones larger still.
	if work < pieceBytes/16 {
		b.commits.note(now.Sub(sent), now)
	}
	b.pace.Delayed(&b.delays, b.commits.delay(now.Sub(oldest)), pace.Write)
}
