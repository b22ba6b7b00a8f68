package kv

import (
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/storage/compactions"
	_ "github.com/skerrydb/skerry/storage/malloc" // for the block cache
)

// Durability says what survives a crash of the process or of the machine.
type Durability int

const (
	// NoWAL writes no log. After a crash each namespace is at the state after some commit,
	// in commit order; Engine.Sync makes everything committed before it durable. It is
	// meant for state that a Raft log can replay.
	NoWAL Durability = iota
	// WALNoSync writes a log without waiting for it. The promise after a crash is that of
	// NoWAL; less is lost, and Engine.Sync costs one fsync instead of a flush.
	WALNoSync
	// WALSync waits for the log at each commit: a commit that returned survives.
	WALSync
)

// String returns the name of the mode.
func (d Durability) String() string {
	switch d {
	case NoWAL:
		return "no-wal"
	case WALNoSync:
		return "wal-no-sync"
	case WALSync:
		return "wal-sync"
	}
	return fmt.Sprintf("durability(%d)", int(d))
}

// EngineOptions are the settings of an Engine. The zero value works.
type EngineOptions struct {
	// Durability of commits. Zero: NoWAL.
	Durability Durability

	// CacheBytes is the size of the cache of uncompressed blocks shared by all namespaces. It
	// gives way to the third and fourth table in memory.
	// Zero: 128 MiB.
	CacheBytes int64

	// MemTableBytes is the size at which the table in memory is written out. Up to four are
	// held when the disk is slow. With NoWAL it is also about how much a crash loses.
	// Zero: 32 MiB. At most 2 GiB.
	MemTableBytes int64

	// CompactAfter is how long the store is open before it begins to compact: who waits for
	// a start to end wants the processors. Zero: at once. At most a minute.
	CompactAfter time.Duration

	// CompactPace spares compactions that bring little. Zero: each runs when it is due.
	CompactPace compactions.Pace

	// MaxOpenFiles bounds the file descriptors held for tables. Zero: 1000.
	MaxOpenFiles int

	// ReadOnly opens without changing anything: no file is made or written, so the directory may
	// lie on a file system that is mounted read-only. It must hold a store. Several who only
	// read may have it open at once.
	ReadOnly bool

	// Logger gets warnings and errors only. Nil: none are written.
	Logger *zap.Logger

	// FS is the file system, for tests. Nil: that of the machine, watched for slow disks.
	FS vfs.FS

	slowDiskAfter time.Duration // tests only, for a given FS; zero: not watched
}

const (
	defaultCacheBytes    = 128 << 20
	defaultMemTableBytes = 32 << 20
	minMemTableBytes     = 64 << 10
	maxMemTableBytes     = 2 << 30
	maxCompactAfter      = time.Minute
	maxCompactRest       = 1000
	defaultMaxOpenFiles  = 1000
	minOpenFiles         = 16
)

// Validate reports every fault of the options at once, joined.
func (o EngineOptions) Validate() error {
	var faults []error
	fault := func(format string, args ...any) {
		faults = append(faults, fmt.Errorf("kv: "+format, args...))
	}
	if o.Durability < NoWAL || o.Durability > WALSync {
		fault("unknown durability %d", int(o.Durability))
	}
	if o.CacheBytes < 0 {
		fault("cache bytes %d below zero", o.CacheBytes)
	}
	if o.MemTableBytes != 0 && (o.MemTableBytes < minMemTableBytes || o.MemTableBytes > maxMemTableBytes) {
		fault("mem table bytes %d outside %d to %d", o.MemTableBytes, minMemTableBytes, maxMemTableBytes)
	}
	if o.CompactAfter < 0 || o.CompactAfter > maxCompactAfter {
		fault("compact after %v outside 0 to %v", o.CompactAfter, maxCompactAfter)
	}
	if p := o.CompactPace; p.Gather < 0 || p.Gather > maxCompactAfter || p.Rest < 0 || p.Rest > maxCompactRest {
		fault("compact pace gathers for %v outside 0 to %v, or rests %d times outside 0 to %d", p.Gather, maxCompactAfter, p.Rest, maxCompactRest)
	}
	if o.MaxOpenFiles != 0 && o.MaxOpenFiles < minOpenFiles {
		fault("max open files %d below %d", o.MaxOpenFiles, minOpenFiles)
	}
	return errors.Join(faults...)
}

func (o EngineOptions) withDefaults() EngineOptions {
	if o.CacheBytes == 0 {
		o.CacheBytes = defaultCacheBytes
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = defaultMemTableBytes
	}
	if o.MaxOpenFiles == 0 {
		o.MaxOpenFiles = defaultMaxOpenFiles
	}
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	if o.FS == nil {
		o.FS, o.slowDiskAfter = vfs.Default, slowDiskAfter
	}
	return o
}

// formatMajorVersion is pinned: the version decides what older binaries can still open, so a
// newer library must not raise it by itself.
const formatMajorVersion = pebble.FormatValueSeparation

// pebbleOptions turns our few settings into those of the storage engine below.
func pebbleOptions(o EngineOptions, fs vfs.FS, events *engineEvents) *pebble.Options {
	p := &pebble.Options{
		FS:                 fs,
		FormatMajorVersion: formatMajorVersion,
		ReadOnly:           o.ReadOnly,
		ErrorIfNotExists:   o.ReadOnly,
		DisableWAL:         o.Durability == NoWAL,
		// The storage engine takes its tables in memory, usually two, out of the cache.
		CacheSize:     o.CacheBytes + 2*o.MemTableBytes,
		MaxOpenFiles:  o.MaxOpenFiles,
		MemTableSize:  uint64(o.MemTableBytes),
		Logger:        events,
		EventListener: events.listener(),

		// Four tables: a burst is taken in while the first is being written out, instead
		// of stopping every group of the node.
		MemTableStopWritesThreshold: 4,

		// Reads go through every sublevel of L0, which the storage engine counts double: compact
		// from the first on. Stop writes late, since a stop here is a stop of all groups.
		L0CompactionThreshold: 2,
		L0StopWritesThreshold: 40,

		// L1 as large as two full sets of tables written out, so L0 merges into it whole.
		LBaseMaxBytes: 64 << 20,

		// One compaction at rest, more when they fall behind, never all processors: Raft
		// needs some.
		CompactionConcurrencyRange: func() (int, int) {
			return 1, max(1, min(4, runtime.GOMAXPROCS(0)/2))
		},

		// Write tables out to the disk as they grow, not all at the end, so that the Raft
		// log's small fsyncs do not wait behind them.
		BytesPerSync: 512 << 10,

		// The bytes of a dropped bucket come back without waiting for the next write-out.
		FlushDelayDeleteRange: flushDelayDeleteRange,
	}
	// Snappy-class compression above, zstd at the bottom where nine tenths of the data are.
	p.ApplyCompressionSettings(func() pebble.DBCompressionSettings {
		return pebble.DBCompressionBalanced
	})
	p.TargetFileSizes[0] = 16 << 20
	for i := range p.Levels {
		l := &p.Levels[i]
		// Rows are some hundred bytes to some KB: 32 KB holds a scan's next rows and keeps
		// the index small; a point read from cache costs the same as with 16.
		l.BlockSize = 32 << 10
		l.IndexBlockSize = 512 << 10
		// Ten bits: a get of a missing key touches one data block in a hundred.
		l.FilterPolicy = bloom.FilterPolicy(10)
		if i > 0 {
			p.TargetFileSizes[i] = 2 * p.TargetFileSizes[i-1]
		}
	}
	// An ingest must be durable when it returns. As a flushable it would only be in the log,
	// which NoWAL does not write.
	p.Experimental.DisableIngestAsFlushable = func() bool { return true }
	return p
}

// tableOptions returns how tables to ingest are written: like those of the lowest level, where they
// end up in a namespace that was empty.
func tableOptions(o EngineOptions, store *pebble.DB, fs vfs.FS, events *engineEvents) sstable.WriterOptions {
	p := pebbleOptions(o, fs, events)
	p.EnsureDefaults()
	return p.MakeWriterOptions(len(p.Levels)-1, store.TableFormat())
}
