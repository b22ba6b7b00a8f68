// Package memory divides a container's memory limit between the Go heap and memory outside it.
//
//	limit ─┬─ reserve: stacks, kernel memory, allocator overhead
//	       ├─ stores: block caches and memtables, from the C allocator
//	       └─ Go: the rest, set as the runtime's memory limit
//
// The kernel kills a process that exceeds its limit, even if much of its heap is garbage. Setting Go's limit makes the garbage
// collector run more often before that happens. Without a container limit the caches and the memory for responses depend on the machine.
package memory

import "cmp"

// Sizes holds the settings that determine a node's peak memory. 0 means automatic.
type Sizes struct {
	// The block cache and each memtable are outside the Go heap.
	StoreCache, Memtable int64
	// The index cache, all unsent responses and all requests in progress are inside the Go heap.
	IndexCache, Answers, Requests int64
}

// Ample holds the default sizes, which apply if there is enough memory. With still more memory, the caches and the memory for responses get larger.
var Ample = Sizes{StoreCache: 256 << 20, Memtable: 64 << 20, IndexCache: 64 << 20, Answers: 512 << 20, Requests: 512 << 20}

// least holds the minimum of each automatic size. Its field Answers must fit one response, which may take 100 MiB. Its field
// Requests must fit an AddBlock call with the largest block: that call takes 96 MiB, and may use only 13/16 of the memory for
// requests.
var least = Sizes{StoreCache: 8 << 20, Memtable: 4 << 20, IndexCache: 8 << 20, Answers: 100 << 20, Requests: 128 << 20}

const (
	// raftLogBytes covers the Raft log's own store, which has up to four memtables of 16 MiB.
	raftLogBytes = 64 << 20
	// 1/reservePart of the limit is reserved for stacks, kernel memory and allocator overhead.
	reservePart = 10
	// Go gets at least 1/leastGoPart of the limit, whatever the settings. With less it would spend all its time on GC.
	leastGoPart = 4
	// mostAnswers limits the automatic memory for responses. With more, a node would start more responses than it can finish in time.
	mostAnswers = 16 << 30
	// mostIndexCache limits the automatic index cache, because each garbage collection scans it.
	mostIndexCache = 4 << 30
	// mostStoreCache limits the automatic block cache. That is enough for one week's data of an index with a hundred million blocks.
	mostStoreCache = 16 << 30
)

// Plan is how a limit is divided.
type Plan struct {
	Sizes
	// Go is the memory for the Go runtime, not counting the stores.
	Go int64
	// Stores is the memory for the block caches and memtables of all stores.
	Stores int64
	// Excess is the number of bytes by which the settings exceed the limit; 0 if they fit.
	Excess int64
}

// GoLimit returns the Go runtime's memory limit. Without cgo it includes the stores, which then use the Go heap.
func (p Plan) GoLimit(cgo bool) int64 {
	if cgo {
		return p.Go
	}
	return p.Go + p.Stores
}

// Divide returns the plan for a process with a memory limit. If the process has stores, their automatic sizes shrink until half
// of the limit is left for the Go runtime. Explicit sizes are never changed.
func Divide(limit int64, set Sizes, stores bool) Plan {
	if !stores {
		p := Plan{Sizes: set.Or(Ample), Go: limit - limit/reservePart}
		p.Answers = answers(set.Answers, p.Go)
		p.Requests = part(set.Requests, Ample.Requests, least.Requests, p.Go/4, Ample.Requests)
		return p
	}
	room := limit/2 - limit/reservePart - raftLogBytes
	fixed := Sizes{StoreCache: set.StoreCache, Memtable: set.Memtable}.stores()
	wanted := set.Or(Ample).stores() - fixed
	p := Plan{Sizes: set}
	p.StoreCache = part(set.StoreCache, Ample.StoreCache, least.StoreCache, room-fixed, wanted)
	if set.StoreCache == 0 && room-fixed >= wanted {
		p.StoreCache = min(storeCache(limit), (Ample.StoreCache+room-fixed-wanted)>>20<<20)
	}
	p.Memtable = part(set.Memtable, Ample.Memtable, least.Memtable, room-fixed, wanted)
	p.Stores = raftLogBytes + p.stores()
	rest := limit - limit/reservePart - p.Stores
	p.Go = max(rest, limit/leastGoPart)
	p.Excess = p.Go - rest
	p.IndexCache = part(set.IndexCache, indexCache(p.Go/8), least.IndexCache, p.Go/8, Ample.IndexCache)
	p.Answers = answers(set.Answers, p.Go)
	p.Requests = part(set.Requests, Ample.Requests, least.Requests, p.Go/4, Ample.Requests)
	return p
}

// Unlimited returns the plan for a process that has no memory limit, on a machine with the given memory. Responses and the block
// cache each get an eighth of that memory, and the index cache a sixteenth, because other processes share it. Caches fill only with data.
func Unlimited(machine int64, set Sizes) Plan {
	sizes := Ample
	sizes.Answers = max(Ample.Answers, min(machine/8, mostAnswers)>>20<<20)
	sizes.StoreCache, sizes.IndexCache = storeCache(machine), indexCache(machine/16)
	return Plan{Sizes: set.Or(sizes)}
}

// storeCache returns the automatic size of the block cache in a machine or container with the given memory, before any reduction to fit a limit.
func storeCache(memory int64) int64 {
	return max(Ample.StoreCache, min(memory/8, mostStoreCache)>>20<<20)
}

// indexCache returns the automatic size of the index cache: the given share of memory, kept between the default and mostIndexCache.
func indexCache(share int64) int64 { return max(Ample.IndexCache, min(share, mostIndexCache)>>20<<20) }

// answers returns the memory for responses: a quarter of Go's memory limit, or up to half in a small container. An explicit size takes precedence.
func answers(set, limit int64) int64 {
	return part(set, max(Ample.Answers, min(limit/4, mostAnswers)>>20<<20), least.Answers, limit/2, Ample.Answers)
}

// stores returns the memory that the node's store takes outside the Go heap. It counts the block cache and only two memtables,
// because a third and a fourth memtable take their memory out of the block cache.
func (s Sizes) stores() int64 { return max(s.StoreCache+2*s.Memtable, 4*s.Memtable) }

// Or replaces each automatic (zero) size with the corresponding size from the argument.
func (s Sizes) Or(other Sizes) Sizes {
	return Sizes{
		StoreCache: cmp.Or(s.StoreCache, other.StoreCache),
		Memtable:   cmp.Or(s.Memtable, other.Memtable),
		IndexCache: cmp.Or(s.IndexCache, other.IndexCache),
		Answers:    cmp.Or(s.Answers, other.Answers),
		Requests:   cmp.Or(s.Requests, other.Requests),
	}
}

// part returns one size: the explicit setting if there is one, and otherwise the default. If the available memory is less than the
// memory wanted, the default is scaled down by the ratio of the two, but not below the minimum size.
func part(set, ample, least, room, wanted int64) int64 {
	switch {
	case set != 0:
		return set
	case room >= wanted:
		return ample
	}
	const whole = 1 << 20 // calculate in whole MiB, which gives round sizes and avoids overflow
	return max(least, ample/whole*max(0, room/whole)/max(1, wanted/whole)*whole)
}
