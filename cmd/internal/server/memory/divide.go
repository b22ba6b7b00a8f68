// Package memory divides what a container may use between Go and what lies outside of its heap.
//
//	limit ─┬─ reserve: stacks, the kernel's part, what allocators cannot use
//	       ├─ stores: block caches and tables in memory, from the C allocator
//	       └─ Go: the rest, as the limit of its garbage collector
//
// The kernel kills a process that needs more than its limit, whatever it could free: only the garbage
// collector can be told to work harder as the limit comes near. Without a limit nothing is divided.
package memory

// Sizes are the settings that decide what a node needs at most. 0 is automatic.
type Sizes struct {
	// Outside of Go's heap: cached blocks, and one table in memory.
	StoreCache, Memtable int64
	// In it: cached strings of the index, all answers under construction, and all requests in progress.
	IndexCache, Answers, Requests int64
}

// Ample are the sizes where memory is not limited.
var Ample = Sizes{StoreCache: 256 << 20, Memtable: 64 << 20, IndexCache: 64 << 20, Answers: 512 << 20, Requests: 512 << 20}

// What automatic sizes do not fall below. One answer may take 100 MiB, and the add of the largest block 96 MiB,
// which must fit into thirteen sixteenths of the memory for requests.
var least = Sizes{StoreCache: 8 << 20, Memtable: 4 << 20, IndexCache: 8 << 20, Answers: 100 << 20, Requests: 128 << 20}

const (
	// The Raft log's own store has up to four tables of 16 MiB in memory.
	raftLogBytes = 64 << 20
	// One part of so many is left to stacks, the kernel, and what allocators cannot use.
	reservePart = 10
	// Go gets one part of so many at least, whatever was set: with less it only collects garbage.
	leastGoPart = 4
)

// Plan is how a limit is divided.
type Plan struct {
	Sizes
	// Of the garbage collector.
	Go int64
	// By how much more was set than fits; 0 if all fits.
	Excess int64
}

// Divide plans for a process under a limit. With a node's stores, what is automatic of them becomes
// smaller, until Go has half of the limit; what was set stays.
func Divide(limit int64, set Sizes, stores bool) Plan {
	if !stores {
		p := Plan{Sizes: set.Or(Ample), Go: limit - limit/reservePart}
		p.Answers = part(set.Answers, Ample.Answers, least.Answers, p.Go/2, Ample.Answers)
		p.Requests = part(set.Requests, Ample.Requests, least.Requests, p.Go/4, Ample.Requests)
		return p
	}
	room := limit/2 - limit/reservePart - raftLogBytes
	fixed := Sizes{StoreCache: set.StoreCache, Memtable: set.Memtable}.stores()
	wanted := set.Or(Ample).stores() - fixed
	p := Plan{Sizes: set}
	p.StoreCache = part(set.StoreCache, Ample.StoreCache, least.StoreCache, room-fixed, wanted)
	p.Memtable = part(set.Memtable, Ample.Memtable, least.Memtable, room-fixed, wanted)
	rest := limit - limit/reservePart - raftLogBytes - p.stores()
	p.Go = max(rest, limit/leastGoPart)
	p.Excess = p.Go - rest
	p.IndexCache = part(set.IndexCache, Ample.IndexCache, least.IndexCache, p.Go/8, Ample.IndexCache)
	p.Answers = part(set.Answers, Ample.Answers, least.Answers, p.Go/2, Ample.Answers)
	p.Requests = part(set.Requests, Ample.Requests, least.Requests, p.Go/4, Ample.Requests)
	return p
}

// stores is what the node's store takes outside of Go's heap: the cache gives way to the third and
// fourth table.
func (s Sizes) stores() int64 { return max(s.StoreCache+2*s.Memtable, 4*s.Memtable) }

// Or replaces what is automatic.
func (s Sizes) Or(other Sizes) Sizes {
	for _, pair := range [][2]*int64{
		{&s.StoreCache, &other.StoreCache}, {&s.Memtable, &other.Memtable}, {&s.IndexCache, &other.IndexCache}, {&s.Answers, &other.Answers},
		{&s.Requests, &other.Requests},
	} {
		if *pair[0] == 0 {
			*pair[0] = *pair[1]
		}
	}
	return s
}

// part is a size: as it was set, or the ample one if there is room for all that is wanted, or its share.
func part(set, ample, least, room, wanted int64) int64 {
	switch {
	case set != 0:
		return set
	case room >= wanted:
		return ample
	}
	const whole = 1 << 20 // readable, and no overflow: shares are of MiB
	return max(least, ample/whole*max(0, room/whole)/max(1, wanted/whole)*whole)
}
