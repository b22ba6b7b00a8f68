package workload

import (
	"context"
	"fmt"
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// outageTimeout allows for a job whose worker has forgotten it, and for calls that go to the routers of dead nodes.
const outageTimeout = time.Minute

// place is a tenant's shard, or for the empty tenant a stream.
type place struct {
	tenant string
	shard  uint32
}

// ranges is the part of the index that is served during an outage.
type ranges []*clusterv1.Range

// cover reports whether the ranges hold all points from first to last.
func (rs ranges) cover(keyspace clusterv1.Keyspace, first, last uint64) bool {
	i := slices.IndexFunc(rs, func(r *clusterv1.Range) bool { return r.GetKeyspace() == keyspace && r.Contains(first) })
	return i >= 0 && (rs[i].Contains(last) || rs.cover(keyspace, rs[i].GetHi(), last))
}

func (rs ranges) hold(p place) bool {
	keyspace, point := clusterv1.BlockPoint(p.tenant, p.shard)
	return rs.cover(keyspace, point, point)
}

// JudgeOutage checks a cluster that serves only the given ranges, while Run is running. Adds and queries that need no
// other range must succeed, and the workers must complete jobs there.
func (w *Workload) JudgeOutage(ctx context.Context, served []*clusterv1.Range) error {
	ctx, cancel := context.WithTimeout(ctx, outageTimeout)
	defer cancel()
	rs := ranges(served)
	var checks []func(context.Context, *client) error
	for _, a := range w.everywhere() {
		if rs.hold(place{a.block.TenantName(), a.block.GetShard()}) {
			checks = append(checks, func(ctx context.Context, c *client) error { return c.add(ctx, a) })
		}
	}
	if before := w.completedIn(rs); len(checks) > 0 {
		checks = append(checks, func(ctx context.Context, c *client) error {
			if done := w.completedIn(rs) - before; done < w.options.Workers {
				c.feed(ctx, rs)
				return fmt.Errorf("the workers have completed only %d jobs of the healthy groups", done)
			}
			return nil
		})
	}
	for lane := range uint32(2 * w.options.Tenants) {
		lo, hi := clusterv1.TenantSpan(tenantName(lane))
		if !rs.cover(clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi-1) {
			continue
		}
		checks = append(checks, func(ctx context.Context, c *client) error {
			if rs.cover(clusterv1.Keyspace_KEYSPACE_STREAM, 0, 1<<64-1) {
				return c.query(ctx, []uint32{lane}, scope{c.begun(lane) - min(c.begun(lane), newest), c.begun(lane)})
			}
			_, err := metastorev1.NewTenantServiceClient(c.conn()).GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: tenantName(lane)})
			return err
		})
	}
	return w.all(ctx, len(checks), func(ctx context.Context, c *client, i int) error { return checks[i](ctx, c) })
}

// feed adds a block to each place in the ranges, so that jobs become due there. The writers cannot be relied on for
// that, because they spend an outage on retries for the other ranges.
func (c *client) feed(ctx context.Context, rs ranges) {
	for _, a := range c.everywhere() {
		if rs.hold(place{a.block.TenantName(), a.block.GetShard()}) {
			_ = c.add(ctx, a) // The call may go to a dead node's router. Other checks require that adds succeed.
		}
	}
}

// completedIn counts the results that successful polls have reported in the given ranges.
func (w *Workload) completedIn(rs ranges) (results int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for p, n := range w.completed {
		if rs.hold(p) {
			results += n
		}
	}
	return results
}

func (w *Workload) noteCompleted(job *heldJob) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.completed[place{job.GetTenant(), job.GetShard()}]++
}
