package kv

import (
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// To evict a block, Pebble walks a ring of cached blocks until it finds one that was read only once. Most of ours are
// read at least twice: for a shard's record, and then for its other rows. So a full cache of 200 MiB has hardly any
// such block, and each miss walks past thousands, which costs several times as much as loading the block.
//
// One walk can just as well evict hundreds of blocks. The evictor asks for that whenever the misses may have used up
// the room of its last request (invariant misses-find-room).

// The evictor frees 1/roomShare of the cache.
const roomShare = 32

// evictor keeps a little of the block cache free.
type evictor struct {
	cache *pebble.Cache
	// room is the space to free, and loaded is about what has entered the cache since that was last done.
	room, loaded atomic.Int64
	// running is held during an eviction.
	running sync.Mutex
}

// noteRead counts a read from a table. The eviction runs in the background, because in a cache of many GiB it would
// delay the reader, which may be applying writes.
func (e *evictor) noteRead(bytes int) {
	room := e.room.Load()
	if e.loaded.Add(blockExpansion*int64(bytes)) < room || !e.running.TryLock() {
		return
	}
	e.loaded.Store(0)
	e.cache.Ref() // The store may be closed meanwhile.
	go func() {
		defer e.running.Unlock()
		defer e.cache.Unref()
		release := e.cache.Reserve(int(room)) // This evicts nothing if the room is free.
		release()
	}()
}

// evictingFS reports reads to an evictor. They are the only sign of a miss that Pebble gives for all kinds of read.
type evictingFS struct {
	vfs.FS
	evictor *evictor
}

func (fs evictingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return evictingFile{file, fs.evictor}, nil
}

func (fs evictingFS) Unwrap() vfs.FS { return fs.FS }

type evictingFile struct {
	vfs.File
	evictor *evictor
}

func (f evictingFile) ReadAt(p []byte, offset int64) (int, error) {
	f.evictor.noteRead(len(p))
	return f.File.ReadAt(p, offset)
}
