package kv

import "sync"

// arena allocates the copies of keys and values that a transaction returns. The first 4 MB of copies go into memory blocks from the
// engine's pool. These blocks are reused after the transaction ends, so most transactions allocate nothing for reads. A longer scan
// allocates further blocks on the heap. The garbage collector frees those, so the scan holds only the memory that its caller keeps.
type arena struct {
	lend     bool   // if set, nothing is copied, because the store's slices stay valid for the whole transaction
	free     []byte // the unused rest of the current block
	pool     *blockPool
	borrowed []*[arenaBlockBytes]byte
	first    [1]*[arenaBlockBytes]byte // initial backing array of the slice a.borrowed, which saves an allocation
}

const (
	arenaBlockBytes  = 64 << 10
	arenaBorrowedMax = 64                  // maximum number of pooled blocks per transaction
	arenaOwnBytes    = arenaBlockBytes / 4 // copies of at least this size get their own allocation
)

// blockPool reuses arena blocks between transactions.
type blockPool struct{ blocks sync.Pool }

func (p *blockPool) get() *[arenaBlockBytes]byte {
	if b, ok := p.blocks.Get().(*[arenaBlockBytes]byte); ok {
		return b
	}
	return new([arenaBlockBytes]byte)
}

// copy returns a copy of p, never nil, with len == cap.
func (a *arena) copy(p []byte) []byte {
	n := len(p)
	if n == 0 {
		return []byte{}
	}
	if a.lend {
		return p[:n:n]
	}
	if n > len(a.free) {
		if n >= arenaOwnBytes {
			return append(make([]byte, 0, n), p...)[:n:n]
		}
		a.grow()
	}
	out := a.free[:n:n]
	a.free = a.free[n:]
	copy(out, p)
	return out
}

// copyPair copies two slices into adjacent memory.
func (a *arena) copyPair(p, q []byte) (p2, q2 []byte) {
	n, m := len(p), len(p)+len(q)
	if n == 0 || m == n || m > len(a.free) { // always true if a.lend is set, because a.free is then empty
		return a.copy(p), a.copy(q)
	}
	out := a.free[:m:m]
	a.free = a.free[m:]
	copy(out, p)
	copy(out[n:], q)
	return out[:n:n], out[n:]
}

func (a *arena) grow() {
	if len(a.borrowed) == arenaBorrowedMax {
		a.free = make([]byte, arenaBlockBytes)
		return
	}
	if a.borrowed == nil {
		a.borrowed = a.first[:0]
	}
	b := a.pool.get()
	a.borrowed = append(a.borrowed, b)
	a.free = b[:]
}

// release returns the borrowed blocks to the pool. Race-detector builds overwrite them first, which exposes callers that use a
// slice after its transaction has ended.
func (a *arena) release() {
	for _, b := range a.borrowed {
		if raceEnabled {
			poison(b[:])
		}
		a.pool.blocks.Put(b)
	}
	*a = arena{}
}

// poison overwrites a block. It copies ranges, because the race detector makes a call for each single store.
func poison(block []byte) {
	block[0] = 0xdb
	for done := 1; done < len(block); done *= 2 {
		copy(block[done:], block[:done])
	}
}
