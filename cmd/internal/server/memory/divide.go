// Package memory derives the sizes of a node's caches from one budget, and fits them into a container's memory limit.
//
//	limit ─┬─ reserve: stacks, kernel memory, allocator overhead
//	       ├─ stores: block caches and memtables, from the C allocator
//	       └─ Go: the rest, set as the runtime's memory limit
//
// The kernel kills a process that exceeds its limit, even if much of its heap is garbage. Setting Go's limit makes the garbage
// collector run more often before that happens.
package memory

import "cmp"

// Sizes holds the settings that determine a node's peak memory. 0 means automatic.
type Sizes struct {
	// Budget is the memory of all caches and memtables when they are full. The sizes of these derive from it.
	Budget int64
	// The block cache and each memtable are outside the Go heap.
	StoreCache, Memtable int64
	// QueryCache is the part of the block cache that queries may fill. It is no setting.
	QueryCache int64
	// The index cache, all unsent responses and all requests in progress are inside the Go heap.
	IndexCache, Answers, Requests int64
}

const (
	mib = 1 << 20
	// defaultBudget applies without a container limit. It does not follow the machine's size, because other processes share the machine.
	defaultBudget = 1024 * mib
	// raftLogBytes covers the Raft log's own store, which has up to four memtables of 16 MiB.
	raftLogBytes = 64 * mib
	// 1/reservePart of the limit is reserved for stacks, kernel memory and allocator overhead.
	reservePart = 10
	// Go gets at least 1/leastGoPart of the limit, whatever the settings. With less it would spend all its time on GC.
	leastGoPart = 4
	// Responses and requests each get ampleBytes, if there is enough memory.
	ampleBytes = 512 * mib
	// leastAnswers fits the largest response. With more than mostAnswers, a node would start more responses than it can finish in time.
	leastAnswers, mostAnswers = 100 * mib, 16 << 30
	// leastRequests fits an AddBlock call with the largest block, which takes 96 MiB and may use only 13/16 of the memory for requests.
	leastRequests = 128 * mib
	// mostIndexCache limits the automatic index cache, because each garbage collection scans it.
	mostIndexCache = 4 << 30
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

// Unlimited returns the plan for a process that has no memory limit, on a machine with the given memory. Only the limit for
// responses follows the machine, because their memory is not kept.
func Unlimited(machine int64, set Sizes) Plan {
	p := Plan{Sizes: set.spend(cmp.Or(set.Budget, defaultBudget))}
	p.Answers = size(set.Answers, machine/8, ampleBytes, mostAnswers)
	p.Requests = cmp.Or(set.Requests, ampleBytes)
	return p
}

// Divide returns the plan for a process with a memory limit. The operator has set that memory aside, so the automatic budget is
// half of it, and no budget is larger. The automatic block cache shrinks until half of the limit is left for the Go
// runtime. Explicit sizes of the parts are never changed.
func Divide(limit int64, set Sizes, stores bool) Plan {
	p := Plan{Sizes: set.spend(min(cmp.Or(set.Budget, limit), limit/2) / mib * mib), Go: limit - limit/reservePart}
	if stores {
		p.StoreCache = size(set.StoreCache, p.Go-limit/2-raftLogBytes-2*p.Memtable, 8*mib, p.StoreCache)
		// A third and a fourth memtable take their memory out of the block cache.
		p.Stores = raftLogBytes + max(p.StoreCache+2*p.Memtable, 4*p.Memtable)
		rest := p.Go - p.Stores
		p.Go = max(rest, limit/leastGoPart)
		p.Excess = p.Go - rest
		p.IndexCache = size(set.IndexCache, p.Go/5, 8*mib, p.IndexCache)
	}
	p.Answers = size(set.Answers, max(p.Go/4, min(p.Go/2, ampleBytes)), leastAnswers, mostAnswers)
	p.Requests = size(set.Requests, p.Go/4, leastRequests, ampleBytes)
	return p
}

// spend derives the automatic sizes from a budget. What is in the Go heap counts one and a half times; see KeepHeadroom.
//
//	block cache                3/8         384 MiB of the default
//	index cache                1.5 × 3/16  1.5 × 192
//	two memtables              2 × 1/16    2 × 64
//	headroom of the collector  1/32        32
//	  and for heavy writes     3/16        192
//
// A memtable must outlast a backlog's segments, or their rows reach the disk just before compaction deletes them.
//
// Most of the block cache is room for the tables' indexes, which grow with the store. Queries get little of it unless its size
// is explicit: the kernel caches the files, so even a query that misses all its blocks costs only a tenth more.
func (s Sizes) spend(budget int64) Sizes {
	s.Budget = budget
	s.QueryCache = size(s.StoreCache, budget/32, mib, budget)
	s.StoreCache = size(s.StoreCache, budget/8*3, 8*mib, budget)
	s.IndexCache = size(s.IndexCache, budget/16*3, 8*mib, mostIndexCache)
	s.Memtable = size(s.Memtable, budget/16, 4*mib, 64*mib)
	return s
}

// size returns the explicit setting if there is one, and otherwise the share in whole MiB, kept between least and most.
func size(set, share, least, most int64) int64 {
	return cmp.Or(set, max(least, min(share, most)/mib*mib))
}
