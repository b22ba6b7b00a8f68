package sim

import (
	"cmp"
	"time"

	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
)

// This file has the leader's side of a run: its settings and memory, and the events that come from outside compaction.

// leader is what a leader keeps in memory, beside Config.Turns.
type leader struct {
	// awaited holds the last Fitting of each shard.
	awaited map[uint32]int
}

// configure turns on the optional settings. The divisors have no common factor, so any 60 seeds in a row have every
// combination. Runs without turns check the order of levels and ages in full.
func (f *fleet) configure() {
	f.awaited = map[uint32]int{}
	c := &f.Config.Compaction
	if f.Seed%4 != 0 {
		f.Config.Turns = &schedule.Turns{}
	}
	if f.Seed%3 != 0 {
		c.Awaited = func(shard uint32) int { return f.awaited[shard] }
	}
	if f.Seed%5 == 0 {
		c.SegmentBytesMax, c.BlockBytesMax = 12<<20, 16<<20
	}
	f.tables.Contents = loads[f.random.IntN(len(loads))].contents
}

// load holds the largest sizes of a segment's object, and of the two parts of each of its datasets.
type load struct{ bytes, symbols, profiles uint64 }

// loads has a light load, and one for each bound on memory. About eight segments reach that bound.
var loads = []load{
	{1 << 10, 1 << 10, 5 << 10}, {8 << 20, 1 << 10, 5 << 10}, {1 << 10, 400 << 10, 5 << 10}, {1 << 10, 1 << 10, 70 << 10},
}

// contents derives a block's contents from its id. A segment has one tenant that is in all segments, and one of eight others.
func (l load) contents(tenant, id string) (uint64, []compaction.Dataset) {
	h := hash(id)
	part := func(most uint64) uint64 { return most / 16 * (1 + h>>20%16) }
	if tenant != "" {
		d := compaction.Dataset{Tenant: tenant, SymbolBytes: part(2 * l.symbols), ProfileBytes: part(20 * l.profiles)}
		return part(2 * l.bytes), []compaction.Dataset{d}
	}
	busy := compaction.Dataset{Tenant: "z", SymbolBytes: part(l.symbols), ProfileBytes: part(l.profiles)}
	return part(l.bytes), []compaction.Dataset{busy, {Tenant: "abcdefgh"[h%8:][:1]}}
}

// learn notes for how many segments the next jobs of a decision's shards should wait.
func (f *fleet) learn(d schedule.Decision) {
	for _, job := range d.Create {
		if job.Fitting > 0 {
			f.awaited[job.Shard] = job.Fitting
		}
	}
}

// disturb simulates a removal of data, a change of leader, or a tenant's backlog.
func (f *fleet) disturb() {
	f.tables.Now, f.changed = max(f.tables.Now, f.clock), true
	tenant, cutoff := f.tenant(), uint64(f.clock)/uint64(time.Millisecond)
	if f.chance(2) {
		cutoff -= f.random.Uint64N(30_000) // a group may learn of a deletion late
	}
	var job compaction.Job
	if jobs := f.tables.order.rows; len(jobs) > 0 {
		job = f.tables.jobs[jobs[f.random.IntN(len(jobs))].Name].plan
	}
	if len(job.Sources) > 0 && f.chance(3) { // Few random cutoffs fall within a job.
		tenant, cutoff = cmp.Or(job.Tenant, tenant), createdAt(job.Sources[0])
	}
	switch f.random.IntN(8) {
	case 0:
		f.tables.DeleteTenant(tenant, cutoff)
		f.witness.tenantDeleted(tenant, cutoff)
	case 1, 2:
		f.tables.DeleteService(tenant, cutoff)
		f.witness.serviceDeleted(tenant, cutoff)
	case 3:
		if f.chance(2) {
			tenant = ""
		}
		f.tables.Expire(tenant, cutoff)
		f.witness.removed(tenant, cutoff)
	case 4:
		if len(job.Sources) > 0 { // An earlier run of the job has left a tombstone.
			f.tables.tombstoned[resultID(job.Sources, cmp.Or(job.Tenant, tenant))] = true
		}
	case 5:
		f.leader = leader{awaited: map[uint32]int{}}
		f.witness.assigning, f.witness.creating = line{}, line{}
		if f.Config.Turns != nil {
			f.Config.Turns = &schedule.Turns{}
		}
	default:
		shard := uint32(1 + f.random.IntN(3))
		for range 6 {
			f.numbers++
			f.addBlock(added{BlockID(f.clock, f.numbers), tenant, shard, 1})
		}
	}
}
