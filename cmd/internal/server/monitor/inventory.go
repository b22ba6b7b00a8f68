package monitor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// A count of the tenants' sizes is reused for countFresh, or for restFactor times as long as it took, whichever is longer. This limits
	// the load that counting causes. A count that nobody has asked for during countKept is dropped.
	countFresh, countKept = 10 * time.Second, 10 * time.Minute
	restFactor            = 20
	// countWait is how long a page waits for a new count of the tenants' sizes, before it shows the previous count.
	countWait = 150 * time.Millisecond
	// countTimeout limits the time for counting the sizes of all tenants. The router also limits each call.
	countTimeout = 6 * time.Hour
	// The metric names at most metricTenants tenants. It is scraped all the time, so it reuses a count for longer than a page does.
	metricTenants, metricFresh, metricRestFactor = 20, time.Minute, 300
)

// Count is the result of measuring the sizes of all tenants once. It is immutable once it is complete.
type Count struct {
	At                 time.Time
	BySize, ByGrowth   []*nodev1.TenantSize
	Largest, Fastest   uint64
	Blocks, ObjectSize uint64
	// Layout is the range map by which the tenants were counted.
	Layout *clusterv1.RangeMap
	// Errors name the groups whose tenants are missing.
	Errors []string

	took time.Duration
	// limited has the tenants with a size limit, the fullest first.
	limited []*nodev1.TenantSize
}

// Tenants returns a count that is fresh enough for a page, or nil while the first one runs.
func (m *Monitor) Tenants() *Count { return m.inventory.get(countFresh, restFactor) }

// inventory caches the last count of the tenants' sizes. Counting reads a row of every index shard, so it runs only when a page
// or a scrape asks for it, and in the background.
type inventory struct {
	wanted chan struct{}

	mu    sync.Mutex
	last  *Count
	asked time.Time
	// done is closed when the pending count finishes. It is nil if none is pending.
	done chan struct{}
}

// get returns the latest count, or nil if there is none yet. If that count is older than fresh, and also older than factor times the
// time that it took, get starts a new count and waits for it for up to countWait.
func (v *inventory) get(fresh, factor time.Duration) *Count {
	v.mu.Lock()
	v.asked = time.Now()
	if v.done == nil && (v.last == nil || time.Since(v.last.At) > max(fresh, factor*v.last.took)) {
		v.done = make(chan struct{})
		v.wanted <- struct{}{}
	}
	done := v.done
	v.mu.Unlock()
	if done != nil {
		select {
		case <-done:
		case <-time.After(countWait):
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.last
}

func (m *Monitor) countTenants(ctx context.Context) {
	v := &m.inventory
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(countKept):
			v.mu.Lock()
			if time.Since(v.asked) >= countKept {
				v.last = nil
			}
			v.mu.Unlock()
		case <-v.wanted:
			made := m.count(ctx)
			v.mu.Lock()
			close(v.done)
			v.last, v.done = made, nil
			v.mu.Unlock()
		}
	}
}

func (m *Monitor) count(ctx context.Context) *Count {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	started, c, sizes := time.Now(), &Count{}, usage.Count{Admin: m.admin}
	response, err := m.admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	if err != nil {
		c.Errors = append(c.Errors, "The tenants cannot be counted: "+ErrorText(err))
	}
	c.Layout = response.GetState().GetMap()
	for _, err := range sizes.Read(ctx, c.Layout.GetRanges()) {
		c.Errors = append(c.Errors, "Some tenants cannot be listed: "+ErrorText(err))
	}
	if len(c.Errors) == 0 {
		// The sizes above omit tenants whose data is all in segments (blocks that are not compacted yet). List those tenants with a size of 0.
		tenants := metastorev1.NewTenantServiceClient(m.options.Conn)
		all, err := tenants.GetTenants(ctx, &metastorev1.GetTenantsRequest{}, grpc.MaxCallRecvMsgSize(usage.MaxBytes))
		if err != nil {
			c.Errors = append(c.Errors, "New tenants cannot be listed: "+ErrorText(err))
		}
		for _, tenant := range all.GetTenantIds() {
			sizes.Add(&nodev1.TenantSize{Tenant: tenant})
		}
	}
	c.BySize, c.ByGrowth = sizes.Sorted((*nodev1.TenantSize).GetObjectBytes), sizes.Sorted((*nodev1.TenantSize).GetRecentBytes)
	c.limited = slices.DeleteFunc(slices.Clone(c.BySize), func(size *nodev1.TenantSize) bool { return size.SizeLimit == 0 })
	slices.SortStableFunc(c.limited, func(a, b *nodev1.TenantSize) int { return cmp.Compare(b.LimitShare(), a.LimitShare()) })
	c.Blocks, c.ObjectSize = sizes.Total.Blocks, sizes.Total.ObjectBytes
	if len(c.BySize) > 0 {
		c.Largest, c.Fastest = c.BySize[0].ObjectBytes, c.ByGrowth[0].RecentBytes
	}
	if sizes.Truncated() {
		c.Errors = append(c.Errors, fmt.Sprintf("Only the %d largest tenants are listed, because the list is limited to %d MiB.", len(c.BySize), usage.MaxBytes>>20))
	}
	c.At = time.Now()
	c.took = c.At.Sub(started)
	if len(c.Errors) > 0 { // A failed count may have waited for timeouts, which put no load on the nodes.
		c.took = min(c.took, sizes.Worked)
	}
	return c
}

var storedBytes = prometheus.NewDesc("skerry_tenant_stored_bytes",
	fmt.Sprintf("Size of a tenant's blocks in the bucket, for the %d largest tenants. Only the directory group's leader reports it.", metricTenants),
	[]string{"tenant"}, nil)

var limitShare = prometheus.NewDesc("skerry_tenant_size_limit_used_ratio",
	fmt.Sprintf("The part of its size limit that a tenant uses, for the %d fullest tenants. Near 1, the tenant's oldest data is removed. "+
		"Only the directory group's leader reports it.", metricTenants), []string{"tenant"}, nil)

// Describe implements prometheus.Collector.
func (m *Monitor) Describe(descs chan<- *prometheus.Desc) {
	descs <- storedBytes
	descs <- limitShare
}

// Collect reports the largest tenants from the last count. It reports nothing from an incomplete count, whose sizes would look
// like a loss of data.
func (m *Monitor) Collect(metrics chan<- prometheus.Metric) {
	if !m.options.LeadsDirectory() {
		return
	}
	c := m.inventory.get(metricFresh, metricRestFactor)
	if c == nil || len(c.Errors) > 0 {
		return
	}
	gauge := func(desc *prometheus.Desc, value float64, tenant string) {
		// A name that is not valid UTF-8 cannot be a label value, and is left out.
		if metric, err := prometheus.NewConstMetric(desc, prometheus.GaugeValue, value, tenant); err == nil {
			metrics <- metric
		}
	}
	for _, size := range c.BySize[:min(len(c.BySize), metricTenants)] {
		gauge(storedBytes, float64(size.ObjectBytes), size.Tenant)
	}
	for _, size := range c.limited[:min(len(c.limited), metricTenants)] {
		gauge(limitShare, size.LimitShare(), size.Tenant)
	}
}
