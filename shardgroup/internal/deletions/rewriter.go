package deletions

import (
	"context"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/events"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/queue"
)

const (
	// rewritesMax limits a group's jobs that rewrite blocks. New jobs are created once per Options.Interval. A tenant gets
	// no more of them than stay free, so the next tenant finds room (invariant room-is-left).
	rewritesMax = 1024
	// stepsMax limits the blocks of one tenant that a leader looks at per interval.
	stepsMax = rewritesMax
	// A tenant is scanned again after a quarter of the time since its last deletion, but at least every rescanMax. Later scans find blocks that were busy or
	// whose rewrite failed, and blocks that have since arrived through a transfer, a range move, a rebuild or an undo of retention.
	rescanMax = time.Hour
	// While blocks are left, the pause is at most rescanUnfinished. The deletion has stalled if for stallTime every scan
	// finds as many as the one before.
	rescanUnfinished = 5 * time.Minute
	stallTime        = 30 * time.Minute
	// restMax is the time between two passes while all deletions are old and finished (invariant finished-deletions-rest).
	restMax = 5 * time.Minute
)

// rewriter creates the jobs that rewrite a group's blocks without their deleted services. A new leader rebuilds all its state by scanning.
type rewriter struct {
	*Deletions
	group   *raft.Replica
	tenants map[string]*backlog
	// ranges are the group's ranges of tenants, and room is the number of jobs that the current pass may still create.
	ranges  []*clusterv1.RangeRef
	room    int
	stalled []*nodev1.Stall
	// jobs counts the rewrites of each tenant.
	jobs map[string]int
	// Passes are skipped until restsUntil, while the group's deletions keep this version.
	restsUntil time.Time
	version    uint64
}

// backlog holds the blocks with deleted services that the last scan of a tenant has found, and that have not been handled yet.
type backlog struct {
	// deletedAt is the log time of the tenant's latest deletion when the scan was made.
	deletedAt int64
	blocks    []candidate
	nextScan  time.Time
	// The last scan has found this many blocks, as have all scans since the given time. oldest is one of them.
	found  int
	since  time.Time
	oldest ulid.ULID
}

type candidate struct {
	id           ulid.ULID
	shard, level uint32
}

func (d *Deletions) rewriteBlocks(ctx context.Context, g *raft.Replica) {
	r := &rewriter{Deletions: d, group: g, tenants: map[string]*backlog{}}
	defer d.stalls.Delete(g.GroupID)
	for ; loops.Pause(ctx, d.options.Interval); d.stalls.Store(g.GroupID, nodev1.LongestStalls(r.stalled)) {
		r.stalled = nil
		cluster, bucket := d.options.Cluster, d.options.Bucket
		if !cluster.Supports(clusterv1.FeatureServiceDeletion) || cluster.Restoring() || bucket.Mirrored() || !bucket.Allows() {
			continue
		}
		if err := r.pass(ctx); err != nil && ctx.Err() == nil {
			r.restsUntil = time.Time{}
			d.log.Info("blocks of deleted services cannot be rewritten now, will try again", zap.Uint64("group", g.GroupID), zap.Error(err))
		}
	}
}

// pass calls work once for each tenant that has deleted services. It returns the last error.
func (r *rewriter) pass(ctx context.Context) error {
	records, now := map[string]*raftlogv1.Deletion{}, int64(0)
	r.ranges, r.room, r.jobs = nil, rewritesMax, map[string]int{}
	err := r.group.Inspect(func(v statemachine.View) error {
		version, err := v.DeletionsVersion()
		if v.Paused || err != nil || version == r.version && time.Now().Before(r.restsUntil) {
			return err
		}
		r.version = version
		r.restsUntil = time.Now().Add(restMax)
		if err := v.EachServiceDeletion(func(tenant string, record *raftlogv1.Deletion) { records[tenant] = record }); err != nil {
			return err
		}
		now = int64(r.group.LogTime(v))
		for _, own := range v.Ranges {
			if own.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT {
				r.ranges = append(r.ranges, &clusterv1.RangeRef{Keyspace: own.GetKeyspace(), Lo: own.GetLo(), Hi: own.GetHi(), Epoch: own.GetEpoch()})
			}
		}
		for _, inProgress := range []bool{false, true} {
			for state, err := range v.Jobs.List(queue.Levels, inProgress, 0) {
				if err != nil {
					return err
				}
				r.room--
				r.jobs[state.GetJob().GetTenant()]++
			}
		}
		return nil
	})
	if len(r.ranges) == 0 || err != nil {
		return err
	}
	for tenant, record := range records { // Map order is random, so no tenant always gets the free jobs.
		if r.tenants[tenant] == nil || r.tenants[tenant].deletedAt != record.GetServicesAt() {
			r.tenants[tenant] = &backlog{deletedAt: record.GetServicesAt()}
		}
		b := r.tenants[tenant]
		if b.found > 0 || time.Duration(now-b.deletedAt) < rescanMax {
			r.restsUntil = time.Time{}
		}
		stopped := record.GetFutileRewrites() >= statemachine.FutileRewritesMax
		if b.found > 0 && len(b.blocks) == 0 && (stopped || time.Since(b.since) >= stallTime) {
			r.stalled = append(r.stalled, &nodev1.Stall{
				Duty: nodev1.Stall_DUTY_REWRITES, GroupId: r.group.GroupID, Lasting: int64(time.Since(b.since)),
				Failures: record.GetFutileRewrites(), Oldest: "block " + b.oldest.String(), Tenant: tenant,
			})
		}
		if len(b.blocks) == 0 && time.Now().Before(b.nextScan) {
			continue
		}
		failed := r.work(ctx, tenant, b, record)
		pause := min(time.Duration(now-b.deletedAt)/4, rescanMax)
		if b.found > 0 {
			pause = min(pause, rescanUnfinished)
			r.restsUntil = time.Time{}
		}
		b.nextScan = time.Now().Add(pause)
		if failed != nil {
			err, b.blocks, b.nextScan = failed, nil, time.Now().Add(5*r.options.Interval)
		}
	}
	return err
}

// work scans a tenant for blocks with deleted services if its backlog is empty, and then handles the next blocks. A block that holds only deleted services is
// removed even if rewrites have stopped.
func (r *rewriter) work(ctx context.Context, tenant string, b *backlog, record *raftlogv1.Deletion) error {
	stopped := record.GetFutileRewrites() >= statemachine.FutileRewritesMax
	var deleted raftlogv1.ServiceCutoffs
	deleted.Add(tenant, record.GetServices()...)
	if len(b.blocks) == 0 {
		found := func(block *metastorev1.BlockMeta) {
			b.blocks = append(b.blocks, candidate{ulid.MustParse(block.GetId()), block.GetShard(), block.GetCompactionLevel()})
		}
		if _, err := r.group.ReadStale(statemachine.ServiceDeletions{Context: ctx, Ranges: r.ranges, Tenant: tenant, Found: found}); err != nil {
			return err
		}
		if len(b.blocks) != b.found {
			r.log.Info("counted the blocks that still hold deleted services", events.Data.Field(events.Routine, nil), zap.Uint64("group", r.group.GroupID),
				zap.String("tenant", tenant), zap.Int("blocks", len(b.blocks)), zap.Int("before", b.found))
			b.found = len(b.blocks)
			b.since = time.Now()
		}
		if b.found > 0 {
			b.oldest = slices.MinFunc(b.blocks, func(x, y candidate) int { return x.id.Compare(y.id) }).id
		}
	}
	for steps := 0; steps < stepsMax && len(b.blocks) > 0; steps++ {
		if done, err := r.handle(ctx, tenant, b.blocks[0], deleted, stopped); !done || err != nil {
			return err
		}
		b.blocks = b.blocks[1:]
		if b.found > rewritesMax/2 { // The blocks advance only as jobs end, which may take hours.
			b.since = time.Now()
		}
	}
	return nil
}

// handle removes a block, or creates the job that rewrites it. It returns false if the block must wait because its tenant has too many such jobs.
func (r *rewriter) handle(ctx context.Context, tenant string, c candidate, deleted raftlogv1.ServiceCutoffs, stopped bool) (bool, error) {
	at := slices.IndexFunc(r.ranges, func(ref *clusterv1.RangeRef) bool { return ref.Contains(clusterv1.TenantPoint(tenant, c.shard)) })
	if at < 0 {
		return true, nil // the range has moved away
	}
	ref, ids := r.ranges[at], []string{c.id.String()}
	read, err := r.group.ReadStale(statemachine.GetBlocks{
		Context: ctx, Range: ref, Tenant: tenant, Shard: c.shard, IDs: []ulid.ULID{c.id}, Deleted: true,
	})
	if err != nil || len(read.([][]byte)) == 0 {
		return true, err
	}
	block := &metastorev1.BlockMeta{}
	switch err = block.UnmarshalVT(read.([][]byte)[0]); {
	case err != nil:
	case len(deleted.Visible(block).GetDatasets()) == 0:
		removal := &raftlogv1.RemoveBlocks{Tenant: tenant, Shard: c.shard, Blocks: ids}
		_, err = r.Remove(ctx, &nodev1.RemoveBlocksRequest{GroupId: r.group.GroupID, Range: ref, Blocks: removal})
	case stopped, r.hasJob(metastorev1.JobName(ids, tenant, c.shard, c.level)):
	case r.jobs[tenant] >= r.room:
		return false, nil
	default:
		r.room--
		r.jobs[tenant]++
		job := &raftlogv1.CompactionJob{Tenant: tenant, Shard: c.shard, Level: c.level, Sources: ids}
		for _, d := range block.GetDatasets() {
			if deleted.Hides(block, d) && r.options.Cluster.Supports(clusterv1.FeatureDeleteFilter) {
				job.Filtered = append(job.Filtered, block.StringAt(d.GetName()))
			}
		}
		_, err = r.options.Groups.Propose(ctx, r.group, groups.Command{Kind: raftlogv1.Kind_KIND_REWRITE_BLOCK, Range: ref, Payload: job})
	}
	return true, err
}

// hasJob saves a Raft entry for a job that exists. After an error it returns false, which is harmless.
func (r *rewriter) hasJob(name string) (exists bool) {
	_ = r.group.Inspect(func(v statemachine.View) error {
		state, err := v.Jobs.Get(name)
		exists = state != nil
		return err
	})
	return exists
}

// StalledDeletions returns the deletion of a service that has not advanced for the longest time in a group, if any.
func (d *Deletions) StalledDeletions(group uint64) []*nodev1.Stall {
	found, _ := d.stalls.Load(group)
	stalls, _ := found.([]*nodev1.Stall)
	return stalls
}
