package pace

import (
	"math"
	"time"
)

// This file is the rule of the pace, as pure functions of elapsed time.

const (
	// pressureMax bounds the effect of a single stall, such as an election.
	pressureMax = 6
	// These are the time constants of the exponential decays. Rates are averaged over a poll
	// interval of Pyroscope's workers.
	pressureMemory = 1500 * time.Millisecond
	longMemory     = 10 * time.Second
	rateMemory     = 5 * time.Second
	// A bucket holds the tokens of savedSeconds, so that a worker with many slots can fill them in one poll. An idle
	// one holds those of idleSeconds at the starting rate.
	savedSeconds, idleSeconds = 4, 3
	// keptShare is the part of the arriving work that is compacted at any pressure (invariant compaction-never-starves).
	keptShare = 0.5
)

func decay(value float64, passed, memory time.Duration) float64 {
	return value * math.Exp(-passed.Seconds()/memory.Seconds())
}

// gain is the number of jobs that may start for each one that has come back. Counting only those keeps a node from
// assigning more than it can take back, whatever a job costs. The throughput settles where the pressure is 1.
//
// Jobs come back seconds later, so a steep response would oscillate. As in TCP's slow start, the throughput grows
// quickly only while there has been no sign of the limit.
func (c conditions) gain() float64 {
	return max(0, 1+0.2*(1-c.pressure)) + 0.5*max(0, 1-2*c.remembered)
}

// refund is the part of the gain that is available at once, so that workers do not wait while the node copes. The rest
// accrues evenly, because jobs that start together also come back together.
func refund(pressure float64) float64 { return min(1, max(0, 2-2*pressure)) }

// conditions are what all buckets of one class on a node have in common.
type conditions struct {
	// remembered is like pressure, but is at most 1, and decays over longMemory.
	pressure, remembered float64
	// start is the number of jobs per second with which a bucket starts.
	start float64
	// batch is the number of tokens that a bucket can always hold.
	batch float64
}

// bucket is a token bucket for one class of jobs in one group.
type bucket struct {
	tokens float64
	// returned and arriving are the recent rates at which jobs came back, and at which work for new ones was queued.
	returned, arriving float64
}

// after returns the bucket after some time.
func (b bucket) after(passed time.Duration, c conditions) bucket {
	// A node can take segments far faster than it can compact them, so arrivals earn no more than the starting rate.
	b.arriving = min(b.arriving, c.start/keptShare)
	next := bucket{returned: decay(b.returned, passed, rateMemory), arriving: decay(b.arriving, passed, rateMemory)}
	// The starting rate would overload a very small node, so it fades to an eighth.
	start := c.start / math.Pow(1+c.remembered, 3)
	// What an average has lost is the number of jobs that it stood for during that time.
	returned := (b.returned - next.returned) * rateMemory.Seconds()
	arrived := (b.arriving - next.arriving) * rateMemory.Seconds()
	earned := max(start*passed.Seconds()+(c.gain()-refund(c.pressure))*returned, keptShare*arrived)
	most := c.batch + idleSeconds*start + savedSeconds*max(c.gain()*next.returned, keptShare*next.arriving)
	next.tokens = min(b.tokens+earned, most)
	return next
}

// took returns the bucket after a decision that has assigned some jobs, and taken others back.
func (b bucket) took(assigned, returned int, pressure float64) bucket {
	b.tokens += refund(pressure)*float64(returned) - float64(assigned)
	b.returned += float64(returned) / rateMemory.Seconds()
	return b
}
