// Package pace keeps a node's background work from delaying its writes. See docs/overload.md.
//
// The pressure is the longest recent delay that load has caused, as a multiple of what is tolerated. It limits the
// assignment of compaction jobs, from which their reads, reports and transfers follow, and spaces out other bulk work.
package pace

import (
	"context"
	"runtime"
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
	// startRates are in jobs per second and CPU. Under pressure, the classes share the node in this proportion. A job
	// of segments causes up to 30 others, which are thus finished before more are started.
	startRates = [classes]float64{Segments: 2, Blocks: 60}
	// batches are the fewest tokens that are handed out. Each assignment costs two Raft entries, however small it is.
	batches = [classes]float64{Segments: 1, Blocks: 8}
	// jobSources are the default sizes of jobs.
	jobSources = [classes]float64{Segments: 20, Blocks: 10}
)

// Tolerance is the delay that makes a pressure of 1.
type Tolerance time.Duration

// The tolerances of writes and polls are far below their timeouts, because calls also wait before they are measured.
const (
	Write    = Tolerance(300 * time.Millisecond)
	Poll     = Tolerance(time.Second)
	Delivery = Tolerance(4 * time.Second)
)

const (
	// A bucket counts as in use, or as the limit, for recently after it last was.
	recently = 10 * time.Second
	// For moveHold after each step of a move of streams, delays count moveWeight times.
	moveHold, moveWeight = 3 * time.Second, 4
	// bulkPause is the pause before a piece of bulk work at a pressure of 1. It is about the CPU time of a piece.
	bulkPause = 20 * time.Millisecond
)

// Pace is the pace of one node. The zero value is ready to use, and is safe for concurrent use.
type Pace struct {
	mu sync.Mutex
	// peak is the pressure at peakAt, from which it decays. longPeak decays more slowly, and is at most 1.
	peak, longPeak float64
	peakAt         time.Time
	movedAt        time.Time
	// Each group has its own buckets, so that no backlog holds up another group.
	groups map[uint64]*[classes]flow
}

// flow is a bucket with the times of its last update, its last assignment, and the last one that emptied it.
type flow struct {
	bucket
	updated, used, emptied time.Time
}

// Delayed records how much longer something took than it would on an idle node.
func (p *Pace) Delayed(delay time.Duration, tolerated Tolerance) {
	if delay <= 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now, pressure := time.Now(), float64(delay)/float64(tolerated)
	if now.Sub(p.movedAt) < moveHold && tolerated != Delivery {
		pressure *= moveWeight
	}
	p.peak = max(p.pressure(now), min(pressure, pressureMax))
	p.longPeak = max(decay(p.longPeak, now.Sub(p.peakAt), longMemory), min(pressure, 1))
	p.peakAt = now
}

// MovesStreams makes background work give way to a move of streams, which is the remedy for a saturated node.
func (p *Pace) MovesStreams() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.movedAt = time.Now()
}

func (p *Pace) pressure(now time.Time) float64 {
	return decay(p.peak, now.Sub(p.peakAt), pressureMemory)
}

// Pressure is 0 on an idle node, and about 1 on one that does as much as it can.
func (p *Pace) Pressure() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pressure(time.Now())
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
	start := startRates[class] * float64(runtime.GOMAXPROCS(0)) / sharing
	remembered := decay(p.longPeak, now.Sub(p.peakAt), longMemory)
	f.bucket = f.after(now.Sub(f.updated), conditions{
		pressure: p.pressure(now), remembered: remembered, start: start, batch: batches[class],
	})
	f.updated = now
	return f
}

// Queued records that a group has got blocks to compact.
func (p *Pace) Queued(group uint64, class Class, blocks int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flow(group, class, time.Now()).arriving += float64(blocks) / jobSources[class] / rateMemory.Seconds()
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
		f.bucket = f.took(assigned[class], returned[class], p.pressure(now))
		if assigned[class] == 0 {
			continue
		}
		f.used = now
		if f.tokens < batches[class] {
			f.emptied = now
		}
	}
}

// Limits reports whether a group has lately assigned all the jobs that it was allowed.
func (p *Pace) Limits(group uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	flows := p.groups[group]
	return flows != nil && min(time.Since(flows[Segments].emptied), time.Since(flows[Blocks].emptied)) < recently
}

// Forget drops the buckets of a group.
func (p *Pace) Forget(group uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.groups, group)
}
