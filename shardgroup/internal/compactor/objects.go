package compactor

import (
	"maps"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/heaviest"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// A job's segments describe their shard's traffic for trafficKept after the newest was created. So the jobs of an
	// import, or of old dead letters, wait for nothing.
	trafficKept = 2 * time.Minute
	// Without a backlog, a segment is compacted within compactedWithin.
	compactedWithin = time.Minute
	// The rate of objects is averaged over about objectsMemory, and is known after objectsKnownAfter.
	objectsMemory, objectsKnownAfter = 10 * time.Minute, 2 * time.Minute
	// Beyond countedTenantsMax tenants, the half with the fewest objects is forgotten.
	countedTenantsMax = 50_000
)

// objects is what a leader learns about the bucket's objects from its jobs. It is safe for concurrent use.
type objects struct {
	mu     sync.Mutex
	shards map[uint32]traffic
	// all counts the objects from the time since on, and byTenant each tenant's part of them.
	all      fading
	byTenant map[string]fading
	since    time.Time
}

// fading is a count that decays with objectsMemory.
type fading struct {
	count float64
	at    time.Time
}

func (f fading) plus(count float64, now time.Time) fading {
	return fading{f.count*faded(now.Sub(f.at)) + count, now}
}

// rate returns the count per second, if counting began the given time ago.
func (f fading) rate(counted time.Duration, now time.Time) float64 {
	return f.plus(0, now).count / (1 - faded(counted)) / objectsMemory.Seconds()
}

// traffic is what a shard's last job has shown: how many of its segments fit into a job, and when they were created.
type traffic struct {
	fitting int
	at      time.Time
}

// created notes for how many segments the next jobs of the same shards should wait.
func (o *objects) created(jobs []compaction.Job, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.shards == nil {
		o.shards = map[uint32]traffic{}
	}
	for _, job := range jobs {
		if job.Fitting > 0 {
			o.shards[job.Shard] = traffic{job.Fitting, lastCreated(job.Sources)}
		}
	}
	maps.DeleteFunc(o.shards, func(_ uint32, t traffic) bool { return now.Sub(t.at).Abs() > trafficKept })
}

// awaited implements compaction.Config.Awaited.
func (o *objects) awaited(shard uint32) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.shards[shard].fitting
}

// completed counts the objects of finished jobs. Those of a backlog count at the time when they were due, so that
// catching up does not look like a higher rate. A job's objects are shared equally among its results: 20 segments that
// become blocks of four tenants are six objects for each.
func (o *objects) completed(jobs []schedule.Completion, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byTenant == nil {
		o.byTenant = map[string]fading{}
	}
	for _, job := range jobs {
		count := float64(len(job.NewBlocks))
		if job.Was.Level == 0 && len(job.Sources) > 0 {
			due := lastCreated(job.Sources).Add(compactedWithin)
			if due.Before(o.since) {
				continue
			}
			count = (count + float64(len(job.Sources))) * faded(max(0, now.Sub(due)))
		}
		o.all = o.all.plus(count, now)
		for _, block := range job.NewBlocks {
			tenant := strings.Clone(block.TenantName()) // The name would otherwise keep its whole block in memory.
			o.byTenant[tenant] = o.byTenant[tenant].plus(count/float64(len(job.NewBlocks)), now)
		}
	}
	if len(o.byTenant) > countedTenantsMax {
		heaviest.DropLighterHalf(o.byTenant, func(f fading) float64 { return f.plus(0, now).count })
	}
}

func lastCreated(sources []string) time.Time {
	id, _ := metastorev1.ParseID(sources[len(sources)-1]) // A job has no invalid id.
	return id.Timestamp()
}

func faded(after time.Duration) float64 { return math.Exp(-after.Seconds() / objectsMemory.Seconds()) }

// restart begins a new count, for a new term of leadership.
func (o *objects) restart(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.all, o.byTenant, o.since = fading{}, nil, now
}

// rate returns the objects per second, given how long the replica has led. It returns nil if that is too short.
func (o *objects) rate(led time.Duration, now time.Time) *float64 {
	if led < objectsKnownAfter {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return new(o.all.rate(led, now))
}

// rateByTenant divides the rate.
func (o *objects) rateByTenant(led time.Duration, now time.Time) map[string]float64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	rates := map[string]float64{}
	for tenant, f := range o.byTenant {
		rates[tenant] = f.rate(led, now)
	}
	return rates
}
