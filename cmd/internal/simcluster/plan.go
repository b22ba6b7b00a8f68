package simcluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	partition = retention.PartitionDuration
	// retentionCycle is enough time for data to expire, and for workers to delete its objects.
	retentionCycle = statemachine.RetentionKept + 2*time.Hour
)

// Options select a plan.
type Options struct {
	Seed uint64
	// Length is the simulated time during which operations and faults start.
	Length time.Duration
	// RealDelays keeps the product's default delays of compaction and deletion. Otherwise they are minutes.
	RealDelays bool
	// Only names the operations to use. If it is empty, the seed chooses them.
	Only []string
	// Newest makes all workers those of Pyroscope's newest release. Otherwise the seed chooses the releases.
	Newest bool
}

// Plan holds the choices that a seed determines. The timing of clients and nodes still differs between runs with the same plan.
type Plan struct {
	Options
	// Start is a few minutes before the end of a partition, so that retention soon has something to remove.
	Start  time.Time
	Format uint32
	Groups int
	// Workers holds the release of each worker.
	Workers [2]release.Version
	// Steps lists more operations than the run has time for, so that it never runs out.
	Steps  []Step
	Faults []Fault
	// Outages is the number of groups that lose their majority in turn, after the steps and faults.
	Outages int
	// Zones is the number of zones that get the nodes in turn, or 0 for nodes without zones.
	Zones int
	// NoObjects is set if blocks are added without their objects, so that nodes must not look for these.
	NoObjects bool
}

// Step is one operation.
type Step struct {
	Operation string
	// The step starts the duration Pause after the end of the previous step, or after its start if Overlaps is set.
	Pause    time.Duration
	Overlaps bool
	Focus    Focus
	// Choices seeds the operation's other choices.
	Choices uint64
}

// Focus is the data that an operation works on. It changes rarely, so that consecutive operations affect the same data.
type Focus struct {
	Tenant int
	Shard  uint32
	// Stream selects the range of the shard's segments instead of that of the tenant's blocks.
	Stream bool
}

// Fault is one fault. Choices seeds the choice of its machines.
type Fault struct {
	Kind       string
	At, Length time.Duration
	Choices    uint64
}

// scale holds the timing of a run.
type scale struct {
	rtt, heartbeat, sweep time.Duration
	// These are the mean pauses of a writer, of a reader, between operations, and between faults.
	segment, query, operation, fault time.Duration
	compaction                       schedule.Config
	retention                        retention.Config
}

func (o Options) scale() scale {
	s := scale{
		rtt: 200 * time.Millisecond, heartbeat: 2 * time.Second, sweep: 15 * time.Minute,
		segment: 20 * time.Second, query: 30 * time.Second, operation: 3 * time.Minute, fault: 5 * time.Minute,
		compaction: schedule.Defaults(), retention: retention.Defaults(),
	}
	s.retention.Grace = 10 * time.Second
	if o.RealDelays {
		return s
	}
	s.sweep, s.segment, s.query, s.operation, s.fault = 10*time.Second, 4*time.Second, 6*time.Second, 12*time.Second, 80*time.Second
	rules := &s.compaction.Compaction
	rules.TombstoneDelay, rules.TombstoneRide = 2*time.Minute, 20*time.Second
	rules.Levels[0].AgeMax, rules.Levels[1].AgeMax, rules.Levels[2].AgeMax = 15*time.Second, time.Minute, 3*time.Minute
	return s
}

// compactionTime returns how long a segment's data may wait in the queues on its way to the last level.
func (s scale) compactionTime() (total time.Duration) {
	for _, level := range s.compaction.Compaction.Levels {
		total += level.AgeMax
	}
	return total
}

// NewPlan returns the plan of a seed.
func NewPlan(o Options) (Plan, error) {
	for _, name := range o.Only {
		if !slices.Contains(Operations(), name) {
			return Plan{}, fmt.Errorf("there is no operation %q: choose from %v", name, Operations())
		}
	}
	random, s := rand.New(rand.NewPCG(o.Seed, 0)), o.scale()
	around := func(mean time.Duration) time.Duration { return time.Duration(random.Int64N(int64(2 * mean))) }
	p := Plan{Options: o, Groups: 2 + random.IntN(2), Format: clusterv1.MaxFormat}
	p.Start = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC).Add(-time.Minute - around(2*time.Minute))
	if random.IntN(2) == 0 {
		// Formats before this one lack guarantees that the model checks.
		oldest := clusterv1.FeatureReplacedBlocks.Format()
		p.Format = oldest + random.Uint32N(clusterv1.MaxFormat-oldest)
	}
	if o.Length > retentionCycle {
		p.Steps = []Step{{Operation: "retention", Pause: 10 * time.Minute, Focus: Focus{Tenant: steadyTenants}}}
	}
	if o.Seed%3 == 2 {
		p.Outages = 1
	}
	switch {
	case o.Newest:
	case o.Seed%7 == 0:
		p.Workers = [2]release.Version{release.V22, release.V24Footers}
	case o.Seed%7 == 6:
		p.Workers = [2]release.Version{release.V22, release.V25}
	}
	var focus Focus
	for i, name := range o.operations(random, int(4*o.Length/s.operation)) {
		if random.IntN(8) == 0 || i == 0 {
			focus = Focus{Tenant: steadyTenants + random.IntN(tenantCount-steadyTenants), Shard: 1 + random.Uint32N(shards), Stream: random.IntN(2) == 0}
		}
		step := Step{Operation: name, Pause: around(s.operation), Focus: focus, Choices: random.Uint64()}
		if random.IntN(3) == 0 {
			step.Overlaps, step.Pause = true, around(pick(random, []time.Duration{50 * time.Millisecond, time.Second, 10 * time.Second}))
		}
		p.Steps = append(p.Steps, step)
	}
	for at := 30 * time.Second; at < o.Length; at += around(s.fault) {
		p.Faults = append(p.Faults, Fault{Kind: pick(random, faultKinds).name, At: at, Length: around(15 * time.Second), Choices: random.Uint64()})
	}
	return p, nil
}

// pairsPerSeed is roughly the number of pairs of operations that a run of half an hour completes.
const pairsPerSeed = 20

// operations returns a sequence of n operations. Consecutive even seeds walk through the list of all ordered pairs. An odd seed draws
// from only a few operations, which makes longer chains of them likely.
func (o Options) operations(random *rand.Rand, n int) (names []string) {
	all, few := Operations(), o.Only
	if len(few) == 0 && o.Seed%2 == 1 {
		few = shuffled(random, Operations())[:3+random.IntN(4)]
	}
	pairs := rand.New(rand.NewPCG(0, 0)).Perm(len(all) * len(all))
	for i := o.Seed / 2 * pairsPerSeed; len(names) < n; i++ {
		if pair := pairs[i%uint64(len(pairs))]; len(few) == 0 {
			names = append(names, all[pair/len(all)], all[pair%len(all)])
		} else {
			names = append(names, pick(random, few))
		}
	}
	return names
}
