// Package overrides follows a runtime overrides file, in Pyroscope's format, and
// tells what it says about retention, adaptive placement and reads:
//
//	overrides:
//	  tenant-a:
//	    retention_period: 7d     # Prometheus durations; 0 keeps for ever
//	    adaptive_placement_max_dataset_shards: 64
//	    skerry_max_reads: 8
//
// Everything else in the file is for others. The file is read again and again, and
// what counts for retention is what it says then. Deletions are for ever, so nothing
// expires that may not be meant to: nothing at all while the file is missing or
// cannot be read, and nothing of a tenant about whom it is wrong. Other
// limits go on with what the file said when it was last right.
package overrides

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/adaptive"
)

// Interval is the time between two looks at the file.
const Interval = 10 * time.Second

// Some hundred thousand tenants.
const maxBytes = 32 << 20

// ErrUnknown means that the file cannot be read, so nobody knows what it says.
var ErrUnknown = errors.New("the overrides file cannot be used")

// File is an overrides file that is followed. All methods may be called
// concurrently.
type File struct {
	paths      []string
	log        *zap.Logger
	registerer prometheus.Registerer

	successful, successAt, inDoubt prometheus.Gauge

	mu sync.Mutex
	// What was last read, nil if it could not be, and why it is of no use.
	seen   [][]byte
	failed error
	// What the file said when it was last of use; nil if it never was.
	said *Overrides
	// When retention periods became what they are.
	since time.Time
}

// Open reads a file, or several (see Paths), for the first time. A fault is logged, and
// not for ever: see Periods. Close gives the metrics back.
func Open(path string, log *zap.Logger, registerer prometheus.Registerer) (*File, error) {
	f := &File{
		paths: Paths(path), log: log.With(zap.String("file", path)), registerer: registerer,
		successful: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_overrides_last_reload_successful", Help: "1 if all of the overrides file was right when it was last read. 0: skerry doctor names the line.",
		}),
		successAt: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_overrides_last_reload_success_timestamp_seconds", Help: "When all of the overrides file was last right; 0 for never.",
		}),
		inDoubt: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_overrides_tenants_in_doubt", Help: "Tenants of which nothing expires, since the overrides file is wrong about them.",
		}),
	}
	for i, collector := range f.collectors() {
		if err := registerer.Register(collector); err != nil {
			for _, own := range f.collectors()[:i] {
				registerer.Unregister(own)
			}
			return nil, err
		}
	}
	f.Reload()
	return f, nil
}

func (f *File) collectors() []prometheus.Collector {
	return []prometheus.Collector{f.successful, f.successAt, f.inDoubt}
}

// Close unregisters the metrics.
func (f *File) Close() {
	for _, collector := range f.collectors() {
		f.registerer.Unregister(collector)
	}
}

// Run reads the file each time that a tick comes, until the context ends.
func (f *File) Run(ctx context.Context, ticks <-chan time.Time) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			f.Reload()
		}
	}
}

// Periods returns the retention periods of tenants that have one of their own, 0
// for ever. It fails with ErrUnknown while the file cannot be used. The map is not
// changed any more.
func (f *File) Periods() (map[string]time.Duration, error) {
	said, err := f.Now()
	if err != nil {
		return nil, err
	}
	return said.Periods, nil
}

// Now returns all that the file says about retention, as Periods does.
func (f *File) Now() (*Overrides, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed != nil {
		return nil, fmt.Errorf("%w: %w; nothing is removed until it can", ErrUnknown, f.failed)
	}
	return f.said, nil
}

// Placement returns the limits of adaptive placement of tenants that have some of
// their own, as the file said when it was last right. It fails with ErrUnknown if it
// never was.
func (f *File) Placement() (map[string]adaptive.Override, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.said == nil {
		return nil, fmt.Errorf("%w: %w; no placement rules are made until it can", ErrUnknown, f.failed)
	}
	return f.said.Placement, nil
}

// Reads returns a tenant's own limits of reads, as the file said when it was last right.
func (f *File) Reads(tenant string) ReadLimits {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.said == nil {
		return ReadLimits{}
	}
	return f.said.Reads[tenant]
}

// Since tells how long retention periods have been what they are.
func (f *File) Since() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.since
}

// Reload reads the file now.
func (f *File) Reload() {
	content, err := readAll(f.paths)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil || f.seen == nil || !slices.EqualFunc(content, f.seen, bytes.Equal) {
		f.seen = content
		var said *Overrides
		if err == nil {
			said, err = parseAll(f.paths, content)
		}
		f.take(said, err)
	}
	if f.failed != nil || f.said.FaultCount > 0 {
		f.successful.Set(0)
		return
	}
	f.successful.Set(1)
	f.successAt.SetToCurrentTime()
}

// take keeps and logs what a new content says.
func (f *File) take(said *Overrides, err error) {
	before, failed := f.said, f.failed
	if f.failed = err; err != nil {
		if failed == nil || failed.Error() != err.Error() {
			f.log.Error("the overrides file cannot be used: nothing is removed by retention until it can", zap.Error(err))
		}
		return
	}
	if before != nil {
		said.keepLimits(before)
	}
	if before == nil || before.Digest != said.Digest {
		f.since = time.Now()
	}
	f.said = said
	f.inDoubt.Set(float64(len(said.Doubts)))
	if failed == nil && reflect.DeepEqual(said, before) {
		return
	}
	log := f.log.With(zap.Int("retention_periods", len(said.Periods)-len(said.Doubts)), zap.Int("placement_limits", len(said.Placement)), zap.Int("read_limits", len(said.Reads)))
	if said.FaultCount == 0 {
		log.Info("read the overrides")
		return
	}
	log.Error("read the overrides, but they are wrong about some tenants: correct them", zap.Int("faults", said.FaultCount),
		zap.Strings("first_faults", said.Faults), zap.Int("tenants_of_which_nothing_expires", len(said.Doubts)))
}

// keepLimits leaves tenants with a wrong limit the ones that they had.
func (o *Overrides) keepLimits(before *Overrides) {
	for tenant := range o.mistaken {
		if own, had := before.Placement[tenant]; had {
			o.Placement[tenant] = own
		}
		if own, had := before.Reads[tenant]; had {
			o.Reads[tenant] = own
		}
	}
}
