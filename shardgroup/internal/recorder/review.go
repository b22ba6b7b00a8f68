package recorder

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/records"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// reviewInterval is the time between two listings of the records. It is much longer than a removal takes.
	reviewInterval = time.Minute
	// removalKept is how long the record of a block without an object stays. It only explains why the object is absent.
	removalKept = 31 * 24 * time.Hour
)

// Complete reports whether all deletions of a led group have their records. Until then the group must have no objects
// deleted, because a restore could not explain their absence (invariant recorded-before-deleted).
func (r *Recorder) Complete(group uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.complete[group] || r.options.Bucket.Store() == nil
}

// Failure returns why a deletion has no record, or "".
func (r *Recorder) Failure() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failure == nil {
		return ""
	}
	return fault.Reportable(r.failure.Error())
}

// Lead has a group's deletions checked at once, because the node has become its leader.
func (r *Recorder) Lead(g *raft.Replica) {
	r.setComplete(g, false)
	loops.Wake(r.wake)
}

func (r *Recorder) setComplete(g *raft.Replica, complete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.complete[g.GroupID] = complete
}

// Run writes missing records and ends outdated ones, until the context ends.
func (r *Recorder) Run(ctx context.Context) {
	ticker := time.NewTicker(r.options.Interval)
	defer ticker.Stop()
	var listed time.Time
	for r.options.Bucket.Store() != nil && ctx.Err() == nil {
		due := time.Since(listed) >= reviewInterval && r.options.Bucket.Allows()
		if due {
			listed = time.Now()
			clear(r.checked)
			r.warn(ctx, r.list(ctx))
		}
		var failure error
		for _, g := range r.options.Groups.Led() {
			failure = cmp.Or(failure, r.writeMissing(ctx, g))
		}
		r.mu.Lock()
		r.failure = failure
		r.mu.Unlock()
		if due && r.cluster() != nil && !r.options.Cluster.Restoring() {
			r.Origin(ctx)
			for _, g := range r.options.Groups.Led() {
				r.warn(ctx, r.review(ctx, g))
			}
		}
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-ticker.C:
		}
	}
}

func (r *Recorder) snapshot() records.Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.known)
}

func (r *Recorder) list(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reviewInterval)
	defer cancel()
	all, err := records.Read(ctx, r.options.Bucket.Store(), r.snapshot())
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known = all
	return nil
}

// writeMissing records the group's deletions that have no valid record: those from before an upgrade or a takeover, those
// that failed halfway, and those whose record the bucket has lost.
func (r *Recorder) writeMissing(ctx context.Context, g *raft.Replica) error {
	missing := map[records.Deletion]bool{}
	err := g.Inspect(func(v statemachine.View) error {
		version, err := v.DeletionsVersion()
		if known, found := r.checked[g]; err != nil || found && known == version && r.Complete(g.GroupID) {
			return err
		}
		r.checked[g] = version
		return v.EachDeletion(func(tenant, service string, until uint64) {
			deletion := records.Deletion{Tenant: tenant, Service: service, Until: until}
			if record, _ := r.lookUp(records.Record{Deletion: &deletion}.ID()); record.Deletion == nil || record.LeftOut != "" {
				missing[deletion] = true
			}
		})
	})
	r.setComplete(g, err == nil && len(missing) == 0)
	if err != nil || !r.options.Bucket.Allows() {
		return nil // A stopped replica and a foreign bucket have findings of their own.
	}
	for deletion := range missing {
		if err := r.Deleted(ctx, deletion); err != nil {
			return err
		}
	}
	r.setComplete(g, r.options.Bucket.Allows())
	return nil
}

// review ends the records whose data the group serves (invariant served-data-ends-its-record). A removed block was then
// added again. And a deletion was meant for another index, such as that of a trial before a switch of metastores.
func (r *Recorder) review(ctx context.Context, g *raft.Replica) error {
	ctx, cancel := context.WithTimeout(ctx, reviewInterval)
	defer cancel()
	var ranges []*clusterv1.RangeRef
	cutoffs := map[[2]string]uint64{}
	err := g.Inspect(func(v statemachine.View) error {
		for _, own := range v.Ranges {
			ranges = append(ranges, &clusterv1.RangeRef{Keyspace: own.GetKeyspace(), Lo: own.GetLo(), Hi: own.GetHi(), Epoch: own.GetEpoch()})
		}
		return v.EachDeletion(func(tenant, service string, until uint64) {
			cutoffs[[2]string{tenant, service}] = max(until, cutoffs[[2]string{tenant, service}])
		})
	})
	for id, record := range r.snapshot() {
		switch d := record.Deletion; {
		case err != nil:
		case record.LeftOut != "" || time.Since(record.Written) < reviewInterval:
		case record.Removal != nil:
			err = r.reviewRemoval(ctx, g, ranges, record)
		case d != nil && !record.IsOf(r.cluster()) && cutoffs[[2]string{d.Tenant, d.Service}] < d.Until:
			err = r.reviewDeletion(ctx, g, ranges, id, *d)
		}
	}
	return err
}

func (r *Recorder) reviewDeletion(ctx context.Context, g *raft.Replica, ranges []*clusterv1.RangeRef, id string, d records.Deletion) error {
	// An index that still lacks blocks of the bucket may await its rebuild, and have the data only from a dead letter.
	if !r.options.Bucket.TakenOver() || !r.options.Bucket.Unchecked().Empty() {
		return nil
	}
	query := statemachine.WouldDelete{Context: ctx, Ranges: ranges, Tenant: d.Tenant, Service: d.Service, Until: d.Until}
	served, err := g.Read(ctx, query)
	if err != nil || !served.(bool) || r.options.Cluster.Restoring() {
		return err
	}
	return r.LeaveOut(ctx, id, "cluster "+r.cluster().GetClusterId()+" owns the bucket, and serves this data")
}

func (r *Recorder) reviewRemoval(ctx context.Context, g *raft.Replica, ranges []*clusterv1.RangeRef, record records.Record) error {
	removal := record.Removal
	keyspace, point := clusterv1.BlockPoint(removal.Tenant, removal.Shard)
	at := slices.IndexFunc(ranges, func(ref *clusterv1.RangeRef) bool { return ref.GetKeyspace() == keyspace && ref.Contains(point) })
	block, err := ulid.ParseStrict(removal.Block)
	if at < 0 || err != nil {
		return err
	}
	if !removal.ObjectKept && time.Since(record.Written) > removalKept {
		return r.end(ctx, record.ID())
	}
	query := statemachine.GetBlocks{Context: ctx, Range: ranges[at], Tenant: removal.Tenant, Shard: removal.Shard, IDs: []ulid.ULID{block}}
	found, err := g.ReadStale(query)
	if err == nil && len(found.([][]byte)) > 0 { // Only a linearizable read is sure to see the removal.
		found, err = g.Read(ctx, query)
	}
	if err != nil || len(found.([][]byte)) == 0 || r.options.Cluster.Restoring() {
		return err
	}
	return r.end(ctx, record.ID())
}
