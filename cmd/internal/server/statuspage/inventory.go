package statuspage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// A count of the tenants' sizes is reused for the duration countFresh, or for restFactor times as long as the counting took,
	// whichever is longer. The count is dropped once it has been unused for the duration countKept.
	countFresh, countKept = 10 * time.Second, 10 * time.Minute
	restFactor            = 20
	// countWait is how long a page waits for a new count of the tenants' sizes, before it shows the previous count.
	countWait = 150 * time.Millisecond
	// countTimeout limits the time for counting the sizes of all tenants.
	countTimeout = 10 * time.Minute
	// maxTenantBytes limits the memory of a tenant count. Each tenant takes tenantBytes plus the length of its name.
	maxTenantBytes, tenantBytes = 64 << 20, 160
)

// count holds the sizes of all tenants. It is immutable once it is complete.
type count struct {
	at                 time.Time
	took               time.Duration
	bySize, byGrowth   []*nodev1.TenantSize
	largest, fastest   uint64
	blocks, objectSize uint64
	// errors name the groups whose tenants are missing.
	errors []string
}

// inventory caches the last count of the tenants' sizes. Counting reads a row of every index shard, so it runs only when a page
// asks for it, and in the background.
type inventory struct {
	wanted chan struct{}

	mu    sync.Mutex
	last  *count
	asked time.Time
	// done is closed when the pending count finishes. It is nil if none is pending.
	done chan struct{}
}

// get returns the latest count, or nil if the first one has not finished yet.
func (v *inventory) get() *count {
	v.mu.Lock()
	v.asked = time.Now()
	if v.done == nil && (v.last == nil || time.Since(v.last.at) > max(countFresh, restFactor*v.last.took)) {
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

func (p *Pages) countTenants(ctx context.Context) {
	v := &p.inventory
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
			made := p.count(ctx)
			v.mu.Lock()
			close(v.done)
			v.last, v.done = made, nil
			v.mu.Unlock()
		}
	}
}

// tally adds up each tenant's sizes from all groups, within the memory limit.
type tally struct {
	sizes map[string]*nodev1.TenantSize
	bytes int
}

func (t *tally) add(part *nodev1.TenantSize) {
	if known := t.sizes[part.GetTenant()]; known != nil {
		known.Add(part)
		return
	}
	t.bytes += tenantBytes + len(part.GetTenant())
	if t.bytes <= maxTenantBytes {
		t.sizes[part.GetTenant()] = part
	}
}

func (p *Pages) count(ctx context.Context) *count {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	started, c, t := time.Now(), &count{}, tally{sizes: map[string]*nodev1.TenantSize{}}
	status, err := p.admin.Status(ctx, &adminv1.StatusRequest{})
	if err != nil {
		c.errors = append(c.errors, "The tenants cannot be counted: "+errorText(err))
	}
	for _, group := range tenantGroups(status.GetMap().GetRanges()) {
		if _, err := p.sizes(ctx, &nodev1.TenantSizesRequest{GroupId: group}, t.add); err != nil {
			c.errors = append(c.errors, "Some tenants cannot be listed: "+errorText(err))
		}
	}
	if len(c.errors) == 0 {
		// This adds the tenants whose data is all in segments.
		all, err := p.tenants.GetTenants(ctx, &metastorev1.GetTenantsRequest{}, grpc.MaxCallRecvMsgSize(maxTenantBytes))
		if err != nil {
			c.errors = append(c.errors, "New tenants cannot be listed: "+errorText(err))
		}
		for _, tenant := range all.GetTenantIds() {
			t.add(&nodev1.TenantSize{Tenant: tenant})
		}
	}
	if t.bytes > maxTenantBytes {
		c.errors = append(c.errors, fmt.Sprintf("Only %d tenants are listed, because the list is limited to %d MiB.", len(t.sizes), maxTenantBytes>>20))
	}
	for _, size := range t.sizes {
		c.blocks, c.objectSize = c.blocks+size.GetBlocks(), c.objectSize+size.GetObjectBytes()
		c.largest, c.fastest = max(c.largest, size.GetObjectBytes()), max(c.fastest, size.GetRecentBytes())
	}
	by := func(key func(*nodev1.TenantSize) uint64) []*nodev1.TenantSize {
		return slices.SortedFunc(maps.Values(t.sizes), func(a, b *nodev1.TenantSize) int {
			return cmp.Or(cmp.Compare(key(b), key(a)), cmp.Compare(a.GetTenant(), b.GetTenant()))
		})
	}
	c.bySize, c.byGrowth = by((*nodev1.TenantSize).GetObjectBytes), by((*nodev1.TenantSize).GetRecentBytes)
	c.at = time.Now()
	if len(c.errors) == 0 { // A failed count does not delay the next count: it may have been slow only because of timeouts.
		c.took = c.at.Sub(started)
	}
	return c
}

// tenantGroups returns the groups that own at least one of the given ranges in the tenant hash space.
func tenantGroups(ranges []*clusterv1.Range) (groups []uint64) {
	for _, r := range ranges {
		if r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT {
			groups = append(groups, r.GetGroupId())
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// sizes pages through the results of ListTenantSizes, and passes each size to the callback. It returns the tenant's limits, if
// the request asks for them.
func (p *Pages) sizes(ctx context.Context, request *nodev1.TenantSizesRequest, take func(*nodev1.TenantSize)) (*nodev1.TenantLimits, error) {
	for {
		response, err := p.admin.ListTenantSizes(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, size := range response.GetTenants() {
			take(size)
		}
		if response.GetNext() == 0 {
			return response.GetLimits(), nil
		}
		request.Lo = response.GetNext()
	}
}
