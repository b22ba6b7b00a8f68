// Package usage adds up the sizes that groups report for their tenants. Commands, the status page and a metric show the result.
package usage

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/internal/heaviest"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// groupsAtOnce is the number of groups that are read concurrently.
	groupsAtOnce = 4
	// If a range has moved during the count, the range map is read again: at most maxLookups times, each after lookupPause.
	maxLookups, lookupPause = 40, 100 * time.Millisecond
	// MaxBytes limits the memory of a Count. Each row takes rowBytes plus the length of its names.
	MaxBytes, rowBytes = 64 << 20, 200
)

// Count collects sizes. Each position in the hash space is read from exactly one group, so a range that moves meanwhile is neither
// counted twice nor left out (invariant counted-once).
type Count struct {
	Admin adminv1.AdminServiceClient
	// Tenant restricts the count to one tenant, unless it is empty.
	Tenant string
	// By selects the rows: one for each tenant, for each service of a tenant, or for each day.
	By nodev1.Breakdown
	// Limit replaces MaxBytes, unless it is 0.
	Limit int

	// Total is the sum of all sizes, and Groups has each group's part of it.
	Total  nodev1.TenantSize
	Groups map[uint64]*nodev1.TenantSize
	// Worked is the total time of the successful calls.
	Worked time.Duration

	mu        sync.Mutex
	rows      map[nodev1.SizeKey]*nodev1.TenantSize
	bytes     int
	truncated bool
}

// Read reads the sizes from the groups that own the given ranges. It returns an error for each group that failed, and keeps the
// sizes from the other groups.
func (c *Count) Read(ctx context.Context, ranges []*clusterv1.Range) []error {
	c.rows, c.Groups = map[nodev1.SizeKey]*nodev1.TenantSize{}, map[uint64]*nodev1.TenantSize{}
	span := &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT}
	if c.Tenant != "" {
		span.Lo, span.Hi = clusterv1.TenantSpan(c.Tenant)
	}
	owned := map[uint64][]*clusterv1.Range{}
	for _, r := range ranges {
		owned[r.GetGroupId()] = append(owned[r.GetGroupId()], r)
	}
	var readers errgroup.Group
	readers.SetLimit(groupsAtOnce)
	failed := make([]error, len(owned))
	for i, group := range slices.Sorted(maps.Keys(owned)) {
		readers.Go(func() error {
			failed[i] = c.read(ctx, owned[group], span, maxLookups)
			return nil
		})
	}
	_ = readers.Wait() // The errors are in the slice.
	return slices.DeleteFunc(failed, func(err error) bool { return err == nil })
}

// read fetches, page by page, the sizes within a span (an interval of the hash space) from the groups whose ranges overlap the span.
func (c *Count) read(ctx context.Context, ranges []*clusterv1.Range, span *clusterv1.RangeRef, lookups int) error {
	for _, r := range ranges {
		// Hi is 0 at the end of the hash space, so compare Hi-1, which wraps around to the last position.
		rest := &clusterv1.RangeRef{Keyspace: span.Keyspace, Lo: max(span.Lo, r.GetLo()), Hi: min(span.Hi-1, r.GetHi()-1) + 1}
		for more := r.Overlaps(span); more; {
			started := time.Now()
			page, err := c.Admin.ListTenantSizes(ctx, &nodev1.TenantSizesRequest{GroupId: r.GetGroupId(), Lo: rest.Lo, Hi: rest.Hi, By: c.By})
			switch {
			case err != nil:
			case page.GetPartial():
				err = c.follow(ctx, rest, lookups)
			default:
				c.addPage(r.GetGroupId(), page, time.Since(started))
			}
			if err != nil {
				return err
			}
			rest.Lo, more = page.GetNext(), page.GetNext() != 0 && !page.GetPartial()
		}
	}
	return nil
}

// follow fetches the range map again, and reads a span of the hash space whose range was moved or split during the count.
func (c *Count) follow(ctx context.Context, span *clusterv1.RangeRef, lookups int) error {
	if lookups == 0 {
		return errors.New("a range is between two groups: try again, and see: skerry operations")
	}
	retry.Pause(ctx, lookupPause) // If the context ends, the next call returns the error.
	response, err := c.Admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	if err != nil {
		return err
	}
	return c.read(ctx, response.GetState().GetMap().GetRanges(), span, lookups-1)
}

func (c *Count) addPage(group uint64, page *nodev1.TenantSizesResponse, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Worked += took
	c.Groups[group] = cmp.Or(c.Groups[group], &nodev1.TenantSize{})
	for _, part := range page.GetTenants() {
		if c.Tenant != "" && part.Tenant != c.Tenant {
			continue // Another tenant has the same hash.
		}
		if c.By == nodev1.Breakdown_BREAKDOWN_DAY {
			part.Tenant = c.Tenant
		}
		c.Add(part)
		if part.Service != "" { // The row without a service already counts every block.
			part = &nodev1.TenantSize{ObjectBytes: part.ObjectBytes, RecentBytes: part.RecentBytes}
		}
		c.Total.Add(part)
		c.Groups[group].Add(part)
	}
}

// Add adds a size to its row, or makes it a new row. Callers may use it after Read has returned.
func (c *Count) Add(part *nodev1.TenantSize) {
	key := nodev1.SizeKey{Tenant: part.Tenant, Service: part.Service, Day: part.Day}
	if known := c.rows[key]; known != nil {
		known.Add(part)
		return
	}
	c.bytes += rowBytes + len(part.Tenant) + len(part.Service)
	c.rows[key] = part
	if c.bytes <= cmp.Or(c.Limit, MaxBytes) {
		return
	}
	heaviest.DropLighterHalf(c.rows, (*nodev1.TenantSize).GetObjectBytes)
	c.truncated = true
	c.bytes = 0
	for key := range c.rows {
		c.bytes += rowBytes + len(key.Tenant) + len(key.Service)
	}
}

// Truncated reports whether the smallest rows were dropped to save memory. A row that came back later lacks its earlier
// parts. The totals are complete.
func (c *Count) Truncated() bool { return c.truncated }

// Of returns a tenant's row in a count by tenant, or nil if there is none.
func (c *Count) Of(tenant string) *nodev1.TenantSize { return c.rows[nodev1.SizeKey{Tenant: tenant}] }

// Sorted returns the rows in order of their days, and then with the greatest value first.
func (c *Count) Sorted(value func(*nodev1.TenantSize) uint64) []*nodev1.TenantSize {
	return slices.SortedFunc(maps.Values(c.rows), func(a, b *nodev1.TenantSize) int {
		return cmp.Or(cmp.Compare(a.Day, b.Day), cmp.Compare(value(b), value(a)), cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Service, b.Service))
	})
}
