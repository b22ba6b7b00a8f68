package raftlog

import (
	"fmt"
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/skerrydb/skerry/storage/paced"
)

// formatMajorVersion is pinned: a newer library must not raise it by itself.
const formatMajorVersion = pebble.FormatValueSeparation

// Entries are written once, read by followers that lag, and removed some rounds of
// snapshot records later. Each table has entries of all groups, so a compaction writes the whole
// log again: it begins only at 16 tables, which count double, about as many as the log keeps.
func pebbleOptions(fs *paced.FS, events *events) *pebble.Options {
	o := &pebble.Options{
		FS:                 fs,
		FormatMajorVersion: formatMajorVersion,
		Logger:             events,
		EventListener: &pebble.EventListener{
			BackgroundError: events.background,
			CompactionEnd:   events.compacted,
			DataCorruption:  events.corrupted,
			FlushEnd:        func(i pebble.FlushInfo) { events.ended(i.Err) },
			WriteStallBegin: events.stalled,
			WriteStallEnd:   func() { events.damage.Stalled("") },
		},
		CacheSize:                   8 << 20,
		MaxOpenFiles:                256,
		MemTableSize:                16 << 20,
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       32,
		L0StopWritesThreshold:       64,
		LBaseMaxBytes:               64 << 20,
		// Tables that are written out must not make the log's syncs wait behind them.
		BytesPerSync: 512 << 10,
		CompactionConcurrencyRange: func() (int, int) {
			return 1, max(1, min(2, runtime.GOMAXPROCS(0)/2))
		},
	}
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionFastest })
	return o
}

// events is what the store below tells.
type events struct {
	log     *zap.Logger
	metrics *metrics
	pace    paced.Pace
	damage  paced.Damage
}

func newEvents(log *zap.Logger, metrics *metrics) *events {
	// What fails is tried again for ever: say so a few times a second.
	return &events{metrics: metrics, log: log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, time.Second, 5, 0)
	}))}
}

// Infof drops the message: it tells of ordinary work only.
func (*events) Infof(string, ...any) {}

// Errorf logs at level error.
func (e *events) Errorf(format string, args ...any) {
	e.log.Error("Raft log store", zap.String("message", fmt.Sprintf(format, args...)))
}

// Fatalf panics: the store calls it when it can neither complete a write nor undo it,
// and takes a return for success.
func (e *events) Fatalf(format string, args ...any) {
	panic("the Raft log cannot be written: " + fmt.Sprintf(format, args...))
}

// ended takes the outcome of background work.
func (e *events) ended(err error) {
	if err == nil {
		e.pace.Succeeded()
	}
}

func (e *events) compacted(info pebble.CompactionInfo) {
	e.damage.CompactionEnded(info)
	e.ended(info.Err)
}

func (e *events) corrupted(info pebble.DataCorruptionInfo) {
	e.damage.Found(info)
	e.log.Error("a file of the Raft log is damaged", zap.String("path", info.Path), zap.Error(info.Details))
}

func (e *events) stalled(info pebble.WriteStallBeginInfo) {
	e.metrics.stalls.Inc()
	e.damage.Stalled(info.Reason)
}

func (e *events) background(err error) {
	e.pace.Failed()
	e.log.Error("background work of the Raft log failed", zap.Error(err))
}
