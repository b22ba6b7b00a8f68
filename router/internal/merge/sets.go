package merge

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"strings"
	"sync"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	typesv1 "github.com/skerrydb/skerry/proto/types/v1"
)

// Labels collects the label sets of a query from all groups. Duplicates are dropped, so it does no harm to read the same data twice,
// such as from both the sending and the receiving group of a transfer.
type Labels struct {
	size *Size

	mu     sync.Mutex
	labels []*typesv1.Labels
	bytes  int
	marks  watermarks
}

// NewLabels returns an empty collection. The label sets that are added to it count towards the given size limit.
func NewLabels(size *Size) *Labels { return &Labels{size: size} }

func (f *Labels) Add(answer *nodev1.QueryLabelsResponse) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.labels = append(f.labels, answer.GetLabels()...)
	f.marks.add(answer.GetWatermarks())
	bytes := answer.SizeVT()
	f.bytes += bytes
	return f.size.Add(bytes)
}

func (f *Labels) stale() stale         { return f.marks.stale(false) }
func (f *Labels) forget(spans spanSet) { f.marks.forget(spans) }

func (f *Labels) reset() {
	f.size.release(f.bytes)
	f.labels, f.bytes, f.marks = nil, 0, watermarks{}
}

// Answer returns the distinct label sets, sorted.
func (f *Labels) Answer() []*typesv1.Labels {
	f.labels = mergeLabels(f.labels)
	return f.labels
}

func (f *Labels) sum() ([sha256.Size]byte, error) {
	encoded, err := (&metastorev1.QueryMetadataLabelsResponse{Labels: f.Answer()}).MarshalVT()
	return sha256.Sum256(encoded), err
}

// Stats collects the time range of a tenant's data from all groups. Reading the same data twice does not change the result.
type Stats struct {
	mu    sync.Mutex
	total metastorev1.TenantStats
	marks watermarks
}

func (f *Stats) Add(answer *nodev1.TenantStatsResponse) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	widen(&f.total, answer.GetStats())
	f.marks.add(answer.GetWatermarks())
	return nil
}

// Answer returns the combined statistics. Call it after all parts have been read.
func (f *Stats) Answer() *metastorev1.TenantStats { return &f.total }

func (f *Stats) stale() stale         { return f.marks.stale(false) }
func (f *Stats) forget(spans spanSet) { f.marks.forget(spans) }

func (f *Stats) reset() {
	f.total.Reset()
	f.marks = watermarks{}
}

func (f *Stats) sum() ([sha256.Size]byte, error) {
	encoded, err := f.total.MarshalVT()
	return sha256.Sum256(encoded), err
}

// TenantStats is like Stats, for many tenants.
type TenantStats struct {
	tenants []string // in the order of the response

	mu       sync.Mutex
	byTenant map[string]*metastorev1.TenantStats
	marks    watermarks
}

// NewTenantStats returns an empty collection whose result lists the tenants in the given order.
func NewTenantStats(tenants []string) *TenantStats {
	f := &TenantStats{tenants: tenants}
	f.reset()
	return f
}

func (f *TenantStats) Add(tenants []string, answer *nodev1.ListTenantStatsResponse) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, stats := range answer.GetStats() {
		widen(f.byTenant[tenants[i]], stats)
	}
	f.marks.add(answer.GetWatermarks())
	return nil
}

func (f *TenantStats) stale() stale         { return f.marks.stale(false) }
func (f *TenantStats) forget(spans spanSet) { f.marks.forget(spans) }

func (f *TenantStats) reset() {
	f.byTenant, f.marks = make(map[string]*metastorev1.TenantStats, len(f.tenants)), watermarks{}
	for _, tenant := range f.tenants {
		f.byTenant[tenant] = &metastorev1.TenantStats{}
	}
}

func (f *TenantStats) Answer() []*metastorev1.TenantStats {
	stats := make([]*metastorev1.TenantStats, len(f.tenants))
	for i, tenant := range f.tenants {
		stats[i] = f.byTenant[tenant]
	}
	return stats
}

func (f *TenantStats) sum() ([sha256.Size]byte, error) {
	encoded, err := (&adminv1.ListTenantStatsResponse{Stats: f.Answer()}).MarshalVT()
	return sha256.Sum256(encoded), err
}

func widen(total, more *metastorev1.TenantStats) {
	if !more.GetDataIngested() {
		return
	}
	if !total.DataIngested {
		total.DataIngested = true
		total.OldestProfileTime, total.NewestProfileTime = more.GetOldestProfileTime(), more.GetNewestProfileTime()
		return
	}
	total.OldestProfileTime = min(total.OldestProfileTime, more.GetOldestProfileTime())
	total.NewestProfileTime = max(total.NewestProfileTime, more.GetNewestProfileTime())
}

// mergeLabels sorts label sets and drops duplicates, in place.
func mergeLabels(sets []*typesv1.Labels) []*typesv1.Labels {
	slices.SortFunc(sets, compareLabels)
	return slices.CompactFunc(sets, func(a, b *typesv1.Labels) bool { return compareLabels(a, b) == 0 })
}

// compareLabels compares label sets pair by pair, by name and then value. If one set is a prefix of the other, the shorter comes first.
func compareLabels(a, b *typesv1.Labels) int {
	return slices.CompareFunc(a.GetLabels(), b.GetLabels(), func(a, b *typesv1.LabelPair) int {
		return cmp.Or(strings.Compare(a.GetName(), b.GetName()), strings.Compare(a.GetValue(), b.GetValue()))
	})
}
