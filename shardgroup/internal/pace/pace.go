// Package pace keeps a node's background work from delaying its writes. See docs/overload.md.
//
// The pressure is the longest recent delay that load has caused, as a multiple of what is tolerated. The pressure and
// the idle CPU time limit the assignment of compaction jobs, from which their reads, reports and transfers follow. The
// pressure also spaces out other bulk work.
package pace

import (
	"context"
	"sync"
	"time"

	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// Class is a kind of compaction job. Each has its own rate, because their costs differ too much to add them up.
type Class int

// Segments are the jobs of level 0, and Blocks are all others.
const (
	Segments Class = iota
	Blocks
	classes
)

// ClassOf returns the class of a level's jobs.
func ClassOf(level uint32) Class { return Class(min(level, 1)) }

// Jobs counts jobs by class.
type Jobs [classes]int

var (
	// units are the jobs that a second of CPU time earns at any pressure, so the classes then share the node in this
	// proportion. A job of segments causes up to 30 others, which are thus finished before more are started.
	units = [classes]float64{Segments: 2, Blocks: 60}
	// batches are the fewest tokens that are handed out. Each assignment costs two Raft entries, however small it is.
	batches = [classes]float64{Segments: 1, Blocks: 8}
)

const (
	// A bucket counts as in use, or as the limit, for recently after it last was.
	recently = 10 * time.Second
	// Compaction is starved once CPUs have limited it for starvedAfter. Shorter waits are normal, because jobs of many
	// shards fall due together.
	starvedAfter = 15 * time.Second
	// A move of streams is the first step of a rebalance, whose other moves take about rebalanceLasts.
	rebalanceLasts = time.Minute
	// bulkPause is the pause before a piece of bulk work at a pressure of 1. It is about the CPU time of a piece.
	bulkPause = 20 * time.Millisecond
)

// Pace is the pace of one node. It is safe for concurrent use. The zero value is ready to use, but allows few jobs until
// its CPUs have been measured.
type Pace struct {
	mu sync.Mutex
	// peak is the pressure at peakAt, from which it decays.
	peak    float64
	peakAt  time.Time
	movedAt time.Time
	cpus    CPUs
	// Scarce CPUs have limited jobs from starvedFrom to starvedUntil, without a gap of recently.
	starvedFrom, starvedUntil time.Time
	// Each group has its own buckets, so that no backlog holds up another group.
	groups map[uint64]*[classes]flow
}

// flow is a bucket with the times of its last update, its last assignment, and the last one that a shortage limited.
type flow struct {
	bucket
	updated, used, limited time.Time
}

// Yield pauses before a piece of bulk work, for less than a second.
func (p *Pace) Yield(ctx context.Context) {
	pressure := p.Pressure()
	if pause := time.Duration(pressure * pressure * float64(bulkPause)); pause >= time.Millisecond {
		loops.Pause(ctx, pause)
	}
}

// flow returns a bucket, brought up to date. The caller must hold the lock.
func (p *Pace) flow(group uint64, class Class, now time.Time) *flow {
	if p.groups == nil {
		p.groups = map[uint64]*[classes]flow{}
	}
	if p.groups[group] == nil {
		p.groups[group] = &[classes]flow{}
	}
	f := &p.groups[group][class]
	if now.Sub(f.updated) < time.Millisecond {
		return f
	}
	sharing := 1.0
	for id, other := range p.groups {
		if id != group && now.Sub(other[class].used) < recently {
			sharing++
		}
	}
	c := p.conditions(now)
	c.unit = units[class] / sharing
	c.batch = batches[class]
	f.bucket = f.after(now.Sub(f.updated), c)
	f.updated = now
	return f
}

func (p *Pace) conditions(now time.Time) conditions {
	c := conditions{pressure: p.pressure(now), cpus: p.cpus}
	if now.Sub(p.movedAt) < rebalanceLasts {
		c.spread = p.cpus.scarcity()
	}
	return c
}

// Allowed returns how many jobs a group may assign now.
func (p *Pace) Allowed(group uint64) (jobs Jobs) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for class := range classes {
		if tokens := p.flow(group, class, time.Now()).tokens; tokens >= batches[class] {
			jobs[class] = int(tokens)
		}
	}
	return jobs
}

// Decided records the jobs that a group has assigned, and those that it has taken back.
func (p *Pace) Decided(group uint64, assigned, returned Jobs) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for class := range classes {
		f := p.flow(group, class, now)
		f.bucket = f.took(assigned[class], returned[class], p.conditions(now))
		if assigned[class] == 0 {
			continue
		}
		f.used = now
		if f.tokens < batches[class] {
			p.noteEmptied(f, now)
		}
	}
}

// noteEmptied records that a bucket has run out. On a node that lacks nothing, that only spreads a burst of jobs over
// a few seconds, and does not count as a limit.
func (p *Pace) noteEmptied(f *flow, now time.Time) {
	scarce := p.cpus.scarcity() == 1
	if scarce || p.pressure(now) > 0.5 {
		f.limited = now
	}
	// Once compaction is starved, queries leave CPU time to it. That alone must not end the state.
	if !scarce && !p.starved(now) {
		return
	}
	if now.Sub(p.starvedUntil) > recently {
		p.starvedFrom = now
	}
	p.starvedUntil = now
}

// Limits reports whether a shortage has lately kept a group from assigning more jobs.
func (p *Pace) Limits(group uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	flows := p.groups[group]
	return flows != nil && min(time.Since(flows[Segments].limited), time.Since(flows[Blocks].limited)) < recently
}

// Starved reports whether workers wait for jobs because the node lacks CPU time. Workers that are away do not wait.
func (p *Pace) Starved() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.starved(time.Now())
}

func (p *Pace) starved(now time.Time) bool {
	return now.Sub(p.starvedUntil) < recently && p.starvedUntil.Sub(p.starvedFrom) >= starvedAfter
}

// Forget drops the buckets of a group.
func (p *Pace) Forget(group uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.groups, group)
}
