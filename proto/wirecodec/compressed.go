package wirecodec

import (
	"runtime"
	"sync"
	"weak"

	"google.golang.org/grpc/mem"
)

// gRPC frees a response as soon as it has compressed it, and that releases the call's memory reservation (its Share). But the
// compressed copy stays in memory until the client has received it. The copy is held in buffers from the server's pool, so the pool
// counts those buffers against the memory limit:
//
//	Marshal ─► compressor ─► pieces ─► Pool.Get ─► gRPC sends ─► Pool.Put
//	   └─ Close

// ordinaryBytes is the largest buffer that gRPC takes from a server's pool to read requests. So any larger buffer that gRPC asks for
// is for a compressed response.
const ordinaryBytes = 32 << 10

// Pool returns the buffer pool for a server that uses this Memory's interceptor. It counts compressed responses until they are sent.
// It never blocks, because a compressed response replaces an uncompressed one that was already counted.
func (m *Memory) Pool() mem.BufferPool {
	return &compressedPool{BufferPool: mem.DefaultBufferPool(), memory: m}
}

type compressedPool struct {
	mem.BufferPool // for buffers up to ordinaryBytes
	memory         *Memory
	lent           sync.Map // sizes of the buffers in use, keyed by weak.Pointer[[]byte]
}

// Get implements mem.BufferPool.
func (p *compressedPool) Get(length int) *[]byte {
	if length <= ordinaryBytes {
		return p.BufferPool.Get(length)
	}
	content := make([]byte, length)
	buffer := &content
	key := weak.Make(buffer)
	p.lent.Store(key, int64(length))
	p.memory.lend(int64(length))
	// If gRPC never returns the buffer, stop counting it when it is garbage collected.
	runtime.AddCleanup(buffer, p.back, key)
	return buffer
}

// Put implements mem.BufferPool.
func (p *compressedPool) Put(buffer *[]byte) {
	if cap(*buffer) <= ordinaryBytes {
		p.BufferPool.Put(buffer)
		return
	}
	p.back(weak.Make(buffer))
}

func (p *compressedPool) back(key weak.Pointer[[]byte]) {
	if bytes, lent := p.lent.LoadAndDelete(key); lent {
		p.memory.takeBack(bytes.(int64))
	}
}

func (m *Memory) lend(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used[compressed] += bytes
}

func (m *Memory) takeBack(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used[compressed] -= bytes
	m.serve()
}
