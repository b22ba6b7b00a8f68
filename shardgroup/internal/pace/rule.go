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
	rateMemory     = 5 * time.Second
	// A bucket holds the tokens of savedSeconds, so that a worker with many slots can fill them in one poll.
	savedSeconds = 4
	// A second of idle CPU time earns idleGain units, which is about the number of jobs that it can take back. A used one
	// earns usedGain units, which replace lost jobs, and make the groups converge on equal shares.
	idleGain, usedGain = 8, 0.25
	// leastCPUs is the CPU time for which a node earns jobs even if it uses less (invariant compaction-never-starves).
	leastCPUs = 0.05
)

func decay(value float64, passed, memory time.Duration) float64 {
	return value * math.Exp(-passed.Seconds()/memory.Seconds())
}

// gain is the number of jobs that may start for each one that has come back. Counting only those keeps a node from
// assigning more than it can take back, whatever a job costs. The throughput settles where the pressure is 1.
//
// Jobs come back seconds later, so a steep response would oscillate.
func (c conditions) gain() float64 { return max(0, 1+0.2*(1-c.pressure)) }

// refund is the part of the gain that is available at once, so that workers do not wait while the node copes. The rest
// accrues evenly, because jobs that start together also come back together. During a rebalance of a full node, the
// whole gain accrues evenly, which parts the shards whose jobs fall due together.
func (c conditions) refund() float64 { return min(1, max(0, 2-2*c.pressure)) * (1 - c.spread) }

// conditions are what all buckets of one class on a node have in common.
type conditions struct {
	pressure float64
	cpus     CPUs
	// spread is the part of the refund that is withheld.
	spread float64
	// unit is the bucket's part of the jobs that a second of CPU time earns at any pressure.
	unit float64
	// batch is the number of tokens that a bucket can always hold.
	batch float64
}

// bucket is a token bucket for one class of jobs in one group.
type bucket struct {
	tokens float64
	// returned is the recent rate at which jobs came back.
	returned float64
}

// after returns the bucket after some time.
func (b bucket) after(passed time.Duration, c conditions) bucket {
	next := bucket{returned: decay(b.returned, passed, rateMemory)}
	// What an average has lost is the number of jobs that it stood for during that time.
	returned := (b.returned - next.returned) * rateMemory.Seconds()
	refunded := c.refund() * returned
	// These two are rates: what the CPUs earn beyond the gain, and what they earn at least.
	extra := c.unit * (usedGain*c.cpus.Used + idleGain*c.cpus.idle()*max(0, 1-c.pressure))
	least := c.unit * max(c.cpus.Used, leastCPUs)
	earned := max(extra*passed.Seconds()+c.gain()*returned, least*passed.Seconds()) - refunded
	// Without a refund, a worker that polls rarely needs the tokens of all the jobs that it returned last time.
	most := c.batch + savedSeconds*max(extra+c.gain()*next.returned*(1+c.spread), least)
	next.tokens = min(b.tokens+earned, most)
	return next
}

// took returns the bucket after a decision that has assigned some jobs, and taken others back.
func (b bucket) took(assigned, returned int, c conditions) bucket {
	b.tokens += c.refund()*float64(returned) - float64(assigned)
	b.returned += float64(returned) / rateMemory.Seconds()
	return b
}
