package kv

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/inventory"
	"github.com/skerrydb/skerry/storage/compactions"
	_ "github.com/skerrydb/skerry/storage/malloc" // tunes the C allocator, which Pebble's block cache uses
)

// Durability says what survives a crash of the process or of the machine.
type Durability int

const (
	// NoWAL writes no write-ahead log. After a crash, each namespace has all its commits up to some point, and none of the later
	// ones. Engine.Sync makes all earlier commits durable. NoWAL is meant for state that can be replayed from a Raft log.
	NoWAL Durability = iota
	// WALNoSync writes a log but does not sync it on commit. It gives the same guarantee as NoWAL, but a crash loses less, and
	// Engine.Sync costs one fsync instead of a flush.
	WALNoSync
	// WALSync syncs the log on each commit, so a commit that has returned survives a crash.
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

// EngineOptions configures an Engine. The zero value is valid.
type EngineOptions struct {
	// Durability decides which commits survive a crash. The default is NoWAL.
	Durability Durability

	// CacheBytes is the size of the cache of uncompressed table blocks, which all namespaces share. Any memtable beyond the usual
	// two takes its memory from this cache. The default is 128 MiB. The cache of single rows takes up to an eighth more in the Go
	// heap, but at most 8 MiB, or up to 32 MiB beside a cache of 2 GiB.
	CacheBytes int64

	// InitialCacheBytes, if set, is the part of CacheBytes that any read may fill, plus an eighth of the store's size.
	// The cache grows beyond that only by the misses of transactions that call Tx.GrowCache.
	InitialCacheBytes int64

	// QueryCacheBytes, if set, limits what those misses add to the cache.
	QueryCacheBytes int64

	// MemTableBytes is the size at which a memtable is flushed. With NoWAL, this size is also roughly how much data a crash loses.
	// Up to four memtables are held when the disk is slow. The default is 32 MiB, and the maximum is 2 GiB.
	MemTableBytes int64

	// CompactAfter delays the first compaction after opening, which leaves the CPU to the program's startup. The default is no
	// delay, and the maximum is one minute.
	CompactAfter time.Duration

	// CompactPace postpones compactions of little benefit. By default, each compaction runs as soon as it is due.
	CompactPace compactions.Pace

	// LongLived, if set, names the root buckets whose rows stay for long. These get tables of their own, so that
	// short-lived rows are compacted without them. All other rows are then compressed only lightly.
	LongLived *RootBuckets

	// MaxOpenFiles limits the file descriptors held for tables. The default is 1000.
	MaxOpenFiles int

	// ReadOnly opens an existing store without creating or writing any file, so the directory may be on a read-only mount. Several
	// read-only engines may have the same directory open.
	ReadOnly bool

	// Logger receives warnings and errors. If it is nil, nothing is logged.
	Logger *zap.Logger

	// FS replaces the file system in tests. The default is the real file system, with slow-disk detection.
	FS vfs.FS

	slowDiskAfter time.Duration // lets tests enable slow-disk detection on a custom FS; zero disables it
	manifestBytes int64         // lets a benchmark replace compactions.ManifestBytes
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

// Validate returns all errors in the options, joined into one.
func (o EngineOptions) Validate() error {
	var faults []error
	fault := func(format string, args ...any) {
		faults = append(faults, fmt.Errorf("kv: "+format, args...))
	}
	if o.Durability < NoWAL || o.Durability > WALSync {
		fault("unknown durability %d", int(o.Durability))
	}
	if o.CacheBytes < 0 {
		fault("CacheBytes (%d) must not be negative", o.CacheBytes)
	}
	if o.InitialCacheBytes < 0 {
		fault("InitialCacheBytes (%d) must not be negative", o.InitialCacheBytes)
	}
	if o.QueryCacheBytes < 0 {
		fault("QueryCacheBytes (%d) must not be negative", o.QueryCacheBytes)
	}
	if o.MemTableBytes != 0 && (o.MemTableBytes < minMemTableBytes || o.MemTableBytes > maxMemTableBytes) {
		fault("MemTableBytes (%d) must be between %d and %d", o.MemTableBytes, minMemTableBytes, maxMemTableBytes)
	}
	if o.CompactAfter < 0 || o.CompactAfter > maxCompactAfter {
		fault("CompactAfter (%v) must be between 0 and %v", o.CompactAfter, maxCompactAfter)
	}
	if p := o.CompactPace; p.Gather < 0 || p.Gather > maxCompactAfter || p.Rest < 0 || p.Rest > maxCompactRest {
		fault("CompactPace: Gather (%v) must be between 0 and %v, and Rest (%d) between 0 and %d",
			p.Gather, maxCompactAfter, p.Rest, maxCompactRest)
	}
	if o.MaxOpenFiles != 0 && o.MaxOpenFiles < minOpenFiles {
		fault("MaxOpenFiles (%d) must be at least %d", o.MaxOpenFiles, minOpenFiles)
	}
	return errors.Join(faults...)
}

func (o EngineOptions) withDefaults() EngineOptions {
	o.CacheBytes = cmp.Or(o.CacheBytes, defaultCacheBytes)
	o.InitialCacheBytes = cmp.Or(o.InitialCacheBytes, o.CacheBytes)
	o.QueryCacheBytes = cmp.Or(o.QueryCacheBytes, o.CacheBytes)
	o.MemTableBytes = cmp.Or(o.MemTableBytes, defaultMemTableBytes)
	o.MaxOpenFiles = cmp.Or(o.MaxOpenFiles, defaultMaxOpenFiles)
	o.Logger = cmp.Or(o.Logger, zap.NewNop())
	if o.FS == nil {
		o.FS, o.slowDiskAfter = vfs.Default, slowDiskAfter
	}
	if _, onDisk := o.FS.(*inventory.FS); onDisk {
		o.slowDiskAfter = slowDiskAfter
	}
	return o
}

// formatMajorVersion is pinned because it decides which older binaries can still open the store. A Pebble upgrade must not
// raise it implicitly.
const formatMajorVersion = pebble.FormatValueSeparation

// pebbleOptions converts EngineOptions to Pebble's options.
//
// These alternatives were measured and rejected:
//
//   - Storing values of 512 bytes or more apart from their keys. That saves 40% of the CPU time for loading data, and a third
//     of the disk. But gets take twice as long, and seeks and scans 50% longer.
//   - Memtables of 64 MB. They make ordered puts 10% faster, but need up to four times 64 MB of memory, and more replay after
//     a crash.
func pebbleOptions(o EngineOptions, fs vfs.FS, events *engineEvents) *pebble.Options {
	p := &pebble.Options{
		FS:                 fs,
		FormatMajorVersion: formatMajorVersion,
		ReadOnly:           o.ReadOnly,
		ErrorIfNotExists:   o.ReadOnly,
		DisableWAL:         o.Durability == NoWAL,
		MaxOpenFiles:       o.MaxOpenFiles,
		MemTableSize:       uint64(o.MemTableBytes),
		Logger:             events,
		EventListener:      events.listener(),

		// Allow four memtables, so that a burst during a flush does not stall every group on the node.
		MemTableStopWritesThreshold: 4,

		// Reads search every L0 sublevel, so start compacting as soon as one sublevel exists. That requires a threshold of 2,
		// because Pebble counts each sublevel twice. Thresholds of 4, 6 or 8 did not make loading data faster. The threshold for
		// stopping writes is high, because a write stall stops all groups.
		L0CompactionThreshold: 2,
		L0StopWritesThreshold: 40,

		// A flush has rows from the whole key space, so each compaction of L0 rewrites all of the next level. That level
		// is therefore only as large as one full memtable after compression.
		LBaseMaxBytes: 8 << 20,

		// Run one compaction normally, and more when they fall behind. Always leave some cores for Raft.
		CompactionConcurrencyRange: func() (int, int) {
			return 1, max(1, min(4, runtime.GOMAXPROCS(0)/2))
		},

		// Sync tables incrementally while they are written, so that the Raft log's small fsyncs do not queue behind one large sync.
		BytesPerSync: 512 << 10,

		MaxManifestFileSize: cmp.Or(o.manifestBytes, compactions.ManifestBytes),

		// Reclaim the space of a dropped bucket even if the memtable does not fill up.
		FlushDelayDeleteRange: flushDelayDeleteRange,
	}
	// Use fast compression in the upper levels, and zstd in the bottom level, which holds 90% of the data. Leaving the first level
	// uncompressed gained nothing, and MinLZ at the bottom read no faster than zstd.
	p.ApplyCompressionSettings(func() pebble.DBCompressionSettings {
		return pebble.DBCompressionBalanced
	})
	// Tables below L0 are small, so that short-lived rows can move down without the old rows that are their neighbours.
	p.TargetFileSizes = [...]int64{16 << 20, 2 << 20, 4 << 20, 8 << 20, 32 << 20, 128 << 20, 256 << 20}
	for i := range p.Levels {
		l := &p.Levels[i]
		// A query reads a few rows at each of many places, and must decompress a whole block for each place that is not cached. So blocks
		// are small, except in level 0: its rows are mostly segments, which are scanned, and a scan of small blocks takes a third longer.
		// Index blocks are large, so that most tables need only one index level.
		l.BlockSize = 8 << 10
		if i == 0 {
			l.BlockSize = 32 << 10
		}
		l.IndexBlockSize = 512 << 10
		// With 10 bits per key, only about 1% of the gets for a missing key have to read a data block. Most gets that reach the lowest
		// level find their key, so its filters are used only to create buckets; see getter.
		l.FilterPolicy = bloom.FilterPolicy(10)
	}
	// An ingest of tables must be durable when it returns. Pebble can queue ingested tables with the memtables (a "flushable
	// ingest"), but durability then depends on the write-ahead log, and the mode NoWAL writes no such log.
	p.Experimental.DisableIngestAsFlushable = func() bool { return true }
	return p
}

// tableOptions returns the writer options for ingested tables. It uses the options of Pebble's lowest level, because the tables
// end up in that level if the namespace was empty.
func tableOptions(o EngineOptions, store *pebble.DB, fs vfs.FS, events *engineEvents) sstable.WriterOptions {
	p := pebbleOptions(o, fs, events)
	p.EnsureDefaults()
	return p.MakeWriterOptions(len(p.Levels)-1, store.TableFormat())
}
