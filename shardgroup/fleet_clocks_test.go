package shardgroup_test

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// fleetClocks holds the offsets of the nodes' wall clocks.
type fleetClocks struct {
	off   [3]atomic.Int64
	nodes int
}

func (c *fleetClocks) next() func() time.Duration {
	off := &c.off[c.nodes]
	c.nodes++
	return func() time.Duration { return time.Duration(off.Load()) }
}

// disturb makes single clocks or all clocks jump and drift, until the context ends. Then it resets them.
func (c *fleetClocks) disturb(ctx context.Context, random *rand.Rand) {
	for ctx.Err() == nil {
		step := int64(time.Duration(random.IntN(2000)-1000) * time.Hour)
		switch victim := random.IntN(5); victim {
		case 3:
			for i := range c.off {
				c.off[i].Store(step)
			}
		case 4:
			for i := range c.off {
				c.off[i].Add(random.Int64N(int64(time.Second)))
			}
		default:
			c.off[victim].Store(step * random.Int64N(2))
		}
		pace(ctx, 200*time.Millisecond)
	}
	for i := range c.off {
		c.off[i].Store(0)
	}
}

// fleetTimes records when leases and tombstone delays started in true time, to check that wrong clocks do not shorten them. Each
// start time is taken before the poll is sent, so a lease or delay can only look longer than it was.
type fleetTimes struct {
	// leases has the time of each job's last lease renewal. It covers only jobs whose worker has not reported a result yet.
	leases map[string]time.Time
	// completed has the time of each job's first success report. A job's tombstones have the same name as the job.
	completed map[string]time.Time
}

func (f *fleet) reports(sent time.Time, updates []*metastorev1.CompactionJobStatusUpdate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, update := range updates {
		if update.GetStatus() != metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS {
			continue
		}
		f.real.leases[update.GetName()] = time.Time{} // stop checking this lease, because the group ends it early if the result is invalid
		if _, known := f.real.completed[update.GetName()]; !known {
			f.real.completed[update.GetName()] = sent
		}
	}
}

// roughly returns the minimum true time that must pass while log time advances by a short duration. The minimum is less than that
// duration, because the log times of different leaders differ by up to a heartbeat's round trip. This
// tolerance cannot hide the injected clock jumps, which are hours long.
func roughly(d time.Duration) time.Duration { return d / 2 }

// answered checks a poll response against true time. The caller must hold the lock.
func (f *fleet) answered(sent time.Time, answer *metastorev1.PollCompactionJobsResponse) {
	now, config := time.Now(), quick()
	for _, job := range answer.GetCompactionJobs() {
		if leased := f.real.leases[job.GetName()]; !leased.IsZero() && now.Sub(leased) < roughly(config.Lease) {
			f.Errorf("job %s was taken from its worker after %v", job.GetName(), now.Sub(leased))
		}
		for _, tombstone := range job.GetTombstones() {
			made, known := f.real.completed[tombstone.GetBlocks().GetName()]
			if known && now.Sub(made) < roughly(config.Compaction.TombstoneDelay) {
				f.Errorf("tombstone %s was handed out after %v", tombstone.GetBlocks().GetName(), now.Sub(made))
			}
		}
	}
	for _, assignment := range answer.GetAssignments() {
		if leased, reported := f.real.leases[assignment.GetName()]; !reported || !leased.IsZero() {
			f.real.leases[assignment.GetName()] = sent
		}
	}
}
