// Package overrides watches a runtime overrides file in Pyroscope's format, and provides its per-tenant limits for retention, adaptive
// placement and reads:
//
//	overrides:
//	  tenant-a:
//	    retention_period: 7d     # Prometheus durations; 0 keeps for ever
//	    adaptive_placement_max_dataset_shards: 64
//	    skerry_max_reads: 8
//
// All other settings in the file are ignored. The file is reloaded periodically, and retention always uses its current content.
// Deletions cannot be undone, so errors suspend retention: for all tenants while the file is missing or unreadable, and for a single
// tenant while that tenant's entry has an error. The other limits keep their last valid values.
package overrides

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/planner/adaptive"
)

// Interval is the time between two reloads of the file.
const Interval = 10 * time.Second

// maxBytes limits the size of a file. It is enough for several hundred thousand tenants.
const maxBytes = 32 << 20

// ErrUnknown means that the file cannot be read or parsed, so the overrides are unknown.
var ErrUnknown = errors.New("the overrides file cannot be used")

// File is an overrides file that is reloaded periodically. All methods may be called concurrently.
type File struct {
	paths      []string
	log        *zap.Logger
	registerer prometheus.Registerer
	metrics    *collectors.Set

	successful, successAt, inDoubt prometheus.Gauge

	reloading sync.Mutex
	// seen holds the content that was last read, or nil if the read failed.
	seen [][]byte
	// good holds the last usable content.
	good [][]byte

	mu sync.Mutex
	// failed says why the file is unusable, or is nil.
	failed error
	// parsed is the last usable content of the file, or nil if the file has never been usable.
	parsed *Overrides
	// since is when the retention periods last changed.
	since time.Time
}

// Open reads one or more files (see Paths) for the first time. An unusable file does not make Open fail: the error is logged, and
// Periods returns it until the file is fixed. Close unregisters the metrics.
func Open(path string, log *zap.Logger, registerer prometheus.Registerer) (*File, error) {
	set := new(collectors.Set)
	f := &File{
		paths: Paths(path), log: log.With(zap.String("file", path)), registerer: registerer, metrics: set,
		successful: set.Gauge("skerry_overrides_last_reload_successful",
			"1 if the overrides file had no errors at the last reload. If it is 0, skerry doctor shows which line has the error."),
		successAt: set.Gauge("skerry_overrides_last_reload_success_timestamp_seconds",
			"Time of the last reload of the overrides file without errors; 0 for never."),
		inDoubt: set.Gauge("skerry_overrides_tenants_in_doubt", "Tenants whose retention is suspended because of errors in the overrides file."),
	}
	if err := set.Register(registerer); err != nil {
		return nil, err
	}
	f.Reload()
	return f, nil
}

// Close unregisters the metrics.
func (f *File) Close() { f.metrics.Unregister(f.registerer) }

// Run reloads the file on every tick, until the context ends.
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

// Periods returns the per-tenant retention periods, where 0 means forever. It fails with ErrUnknown while the file is unusable. The
// returned map is never modified.
func (f *File) Periods() (map[string]time.Duration, error) {
	parsed, err := f.Now()
	if err != nil {
		return nil, err
	}
	return parsed.Periods, nil
}

// Now returns the current content of the file. Like Periods, it fails with ErrUnknown while the file is unusable.
func (f *File) Now() (*Overrides, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed != nil {
		return nil, fmt.Errorf("%w: %w; retention removes nothing until the file is fixed", ErrUnknown, f.failed)
	}
	return f.parsed, nil
}

// Placement returns the per-tenant limits of adaptive placement from the last usable content of the file. It fails with ErrUnknown if
// the file has never been usable.
func (f *File) Placement() (map[string]adaptive.Override, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.parsed == nil {
		return nil, fmt.Errorf("%w: %w; no placement rules are computed until the file is fixed", ErrUnknown, f.failed)
	}
	return f.parsed.Placement, nil
}

// none is the content of no file.
var none = &Overrides{}

// Last returns the last usable content of the file. It is empty if there has been none, or if f is nil.
func (f *File) Last() *Overrides {
	if f == nil {
		return none
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return cmp.Or(f.parsed, none)
}

// Reads returns a tenant's read limits from the last usable content of the file.
func (f *File) Reads(tenant string) ReadLimits { return f.Last().Reads[tenant] }

// Since returns when the retention periods last changed.
func (f *File) Since() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.since
}

// Reload reads the file now.
func (f *File) Reload() {
	f.reloading.Lock()
	defer f.reloading.Unlock()
	content, err := readAll(f.paths)
	changed := err != nil || f.seen == nil || !slices.EqualFunc(content, f.seen, bytes.Equal)
	f.seen = content
	var parsed *Overrides
	if changed && err == nil {
		parsed, err = parseAll(f.paths, content) // a large file takes a second, and every query needs f.mu
		if err == nil {
			err = checkCut(f.paths, f.good, content)
		}
		if err == nil {
			f.good = content
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if changed {
		f.take(parsed, err)
	}
	if f.failed != nil || f.parsed.FaultCount > 0 {
		f.successful.Set(0)
		return
	}
	f.successful.Set(1)
	f.successAt.SetToCurrentTime()
}

// take stores and logs the result of parsing new content.
func (f *File) take(parsed *Overrides, err error) {
	before, failed := f.parsed, f.failed
	f.failed = err
	if err != nil {
		if failed == nil || failed.Error() != err.Error() {
			f.log.Error("the overrides file cannot be used: retention removes nothing until the file is fixed", zap.Error(err))
		}
		return
	}
	if before != nil {
		parsed.keepLimits(before)
	}
	if before == nil || before.Digest != parsed.Digest {
		f.since = time.Now()
	}
	f.parsed = parsed
	f.inDoubt.Set(float64(len(parsed.Doubts)))
	if failed == nil && reflect.DeepEqual(parsed, before) {
		return
	}
	log := f.log.With(zap.Int("retention_periods", len(parsed.Periods)-len(parsed.Doubts)), zap.Int("placement_limits", len(parsed.Placement)),
		zap.Int("read_limits", len(parsed.Reads)))
	if len(parsed.Warnings) > 0 {
		f.log.Warn("the overrides file has unknown limits: check their spelling", zap.Strings("warnings", parsed.Warnings))
	}
	if parsed.FaultCount == 0 {
		log.Info("loaded the overrides file")
		return
	}
	log.Error("loaded the overrides file, but the limits of some tenants have errors: correct them", zap.Int("faults", parsed.FaultCount),
		zap.Strings("first_faults", parsed.Faults), zap.Int("tenants_of_which_nothing_expires", len(parsed.Doubts)))
}

// keepLimits copies placement and read limits from the previous content of the file, for each tenant that has an error in its new limits.
func (o *Overrides) keepLimits(before *Overrides) {
	for tenant, mistake := range o.Mistakes {
		if own, had := before.Placement[tenant]; had {
			o.Placement[tenant], o.KeptPlacement[tenant] = own, mistake
		}
		if own, had := before.Reads[tenant]; had {
			o.Reads[tenant], o.KeptReads[tenant] = own, mistake
		}
	}
}
