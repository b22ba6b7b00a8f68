package deletions

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// confirmAfter is the delay between a worker's report of a deletion and the check that the objects are gone from the bucket. By
	// default, a worker may still be deleting for up to 15 s after its report.
	confirmAfter = 30 * time.Second
	// A batch of checks ends after confirmBatch tombstones that workers have reported as done, or after confirmRows rows were read. Rows with the same
	// timestamp always stay in one batch.
	confirmBatch, confirmRows = 20, 10_000
	// confirmRequests bounds the concurrent requests to the bucket for one group.
	confirmRequests = 8
	// unconfirmedMax bounds the failed checks that a group remembers for skerry doctor.
	unconfirmedMax = 100
)

// confirmer checks in the bucket that the objects of deleted tenants are gone, and those of a folder's last tombstone.
// Each time a worker reports a tombstone as done, the confirmer checks that tombstone once. A tombstone that fails
// the check is kept, so that it is handed to a worker again and then rechecked.
type confirmer struct {
	groups groups.Groups
	group  *raft.Replica
	checks *prometheus.CounterVec
	log    *zap.Logger
	// from is the log time at which the next batch starts. Tombstones that began waiting before that time have been checked.
	from int64
	// unconfirmed has the failed checks, by tombstone name.
	unconfirmed map[string]*nodev1.UndeletedObjects
}

func (d *Deletions) confirmDeletions(ctx context.Context, g *raft.Replica) {
	c := &confirmer{
		groups: d.options.Groups, group: g, checks: d.checks, log: d.log.With(zap.Uint64("group", g.GroupID)),
		from: math.MinInt64, unconfirmed: map[string]*nodev1.UndeletedObjects{},
	}
	defer d.undeleted.Delete(g.GroupID)
	for more := false; ctx.Err() == nil; {
		if !more {
			loops.Pause(ctx, d.options.Interval)
		}
		bucket := d.confirmingBucket()
		if bucket == nil {
			more = false
			continue
		}
		var err error
		more, err = c.confirmNext(ctx, bucket)
		if err != nil && ctx.Err() == nil {
			c.log.Warn("confirming the deletion of objects failed, will try again", zap.Error(err))
		}
		if len(c.unconfirmed) == 0 {
			d.undeleted.Delete(g.GroupID)
			continue
		}
		d.undeleted.Store(g.GroupID, c.unconfirmed[slices.Min(slices.Collect(maps.Keys(c.unconfirmed)))])
	}
}

// confirmingBucket returns the bucket in which deletions are checked. It returns nil if the node has no bucket or the data format is
// too old. Workers' reports are then trusted without a check.
func (d *Deletions) confirmingBucket() objects.Bucket {
	if !d.options.Cluster.Supports(clusterv1.FeatureConfirmedDeletions) {
		return nil
	}
	return d.options.Bucket.Store()
}

// Undeleted returns one failed check for each group that has any, in group order.
func (d *Deletions) Undeleted() []*nodev1.UndeletedObjects {
	var all []*nodev1.UndeletedObjects
	for _, g := range d.options.Groups.Led() {
		if failed, found := d.undeleted.Load(g.GroupID); found {
			all = append(all, failed.(*nodev1.UndeletedObjects))
		}
	}
	return all[:min(len(all), unconfirmedMax)]
}

// confirmNext checks one batch of tombstones, and reports whether more are due.
func (c *confirmer) confirmNext(ctx context.Context, bucket objects.Bucket) (more bool, err error) {
	var due []*raftlogv1.Tombstone
	var next int64
	err = c.group.Inspect(func(v statemachine.View) (err error) {
		if err := c.forgetDropped(v); err != nil {
			return err
		}
		due, next, more, err = c.reported(v)
		return err
	})
	if err != nil {
		return false, err
	}
	command := &raftlogv1.ConfirmDeletions{}
	for _, t := range due {
		gone, left, err := findObjects(ctx, bucket, t)
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		if !t.Retrying() { // The failure of a folder's last tombstone is no fault of a tenant's deletion.
			c.note(t, left, err)
		}
		if len(gone) > 0 || left == "" && err == nil {
			command.Gone = append(command.Gone, &raftlogv1.GoneObjects{Tombstone: t.GetName(), Blocks: gone})
		}
	}
	if err := c.propose(ctx, command); err != nil {
		return false, err
	}
	c.from = next
	return more, nil
}

// reported returns the next batch of tombstones that workers have reported as done, and the log time at which the batch after it starts.
func (c *confirmer) reported(v statemachine.View) (due []*raftlogv1.Tombstone, next int64, more bool, err error) {
	until := int64(c.group.LogTime(v).Add(-confirmAfter))
	rows, last := 0, c.from
	for t, err := range v.Tombstones.WaitingSince(c.from) {
		if err != nil {
			return nil, 0, false, err
		}
		if t.GetSince() >= until {
			break
		}
		if t.GetSince() != last && (len(due) >= confirmBatch || rows >= confirmRows) {
			return due, t.GetSince(), true, nil
		}
		rows, last = rows+1, t.GetSince()
		if t.AwaitsConfirmation() {
			due = append(due, t)
		}
	}
	return due, max(c.from, until), false, nil
}

// forgetDropped forgets the failed checks of tombstones that the group no longer has, as after a move.
func (c *confirmer) forgetDropped(v statemachine.View) error {
	for name := range c.unconfirmed {
		held, err := v.Tombstones.Get(name)
		if err != nil {
			return err
		}
		if held == nil {
			delete(c.unconfirmed, name)
		}
	}
	return nil
}

// note counts the result of a check. It also logs and stores a failure.
func (c *confirmer) note(t *raftlogv1.Tombstone, left string, err error) {
	failed := &nodev1.UndeletedObjects{GroupId: c.group.GroupID}
	switch {
	case left != "":
		c.checks.WithLabelValues("present").Inc()
		failed.Object = fault.Reportable(left)
	case err != nil:
		c.checks.WithLabelValues("failed").Inc()
		failed.Error = fault.Reportable(err.Error())
	default:
		c.checks.WithLabelValues("gone").Inc()
		delete(c.unconfirmed, t.GetName())
		return
	}
	if c.unconfirmed[t.GetName()] == nil && len(c.unconfirmed) == unconfirmedMax {
		return
	}
	c.unconfirmed[t.GetName()] = failed
	c.log.Warn("cannot confirm that a worker removed a deleted tenant's objects from the bucket; the deletion will be assigned to a worker again",
		zap.String("tenant", t.GetTenant()), zap.String("object", left), zap.Uint32("reports", t.GetReports()), zap.Error(err))
}

func (c *confirmer) propose(ctx context.Context, command *raftlogv1.ConfirmDeletions) error {
	if len(command.GetGone()) == 0 {
		return nil
	}
	_, err := c.groups.Propose(ctx, c.group, groups.Command{Kind: raftlogv1.Kind_KIND_CONFIRM_DELETIONS, Payload: command})
	return err
}

// findObjects returns the tombstone's blocks whose objects are gone, and the name of one remaining object, if any. Both results are
// valid even if err is not nil. The check costs one bucket request per block, or a single listing if the tombstone covers a partition.
func findObjects(ctx context.Context, bucket objects.Bucket, t *raftlogv1.Tombstone) (gone []string, left string, err error) {
	if t.CoversPartition() {
		left, err = findInPartition(ctx, bucket, t)
		return nil, left, err
	}
	absent, present := make([]bool, len(t.GetBlocks())), make([]string, len(t.GetBlocks()))
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(confirmRequests)
	for i, text := range t.GetBlocks() {
		requests.Go(func() error {
			id, err := ulid.ParseStrict(text)
			if err != nil || ctx.Err() != nil {
				return errors.Join(err, ctx.Err())
			}
			name := blockobject.Of(t.GetTenant(), t.GetShard(), t.GetLevel(), id).Name()
			_, err = bucket.Attributes(ctx, name)
			switch {
			case err == nil:
				present[i] = name
			case errors.Is(err, objects.ErrNotFound), errors.Is(err, objects.ErrName): // no object can have an invalid name
				absent[i] = true
			default:
				return err
			}
			return nil
		})
	}
	err = requests.Wait()
	for i, text := range t.GetBlocks() {
		if absent[i] {
			gone = append(gone, text)
		}
	}
	return gone, slices.Max(present), err
}

// findInPartition looks for an object of the tombstone's tenant and shard that was created before the partition's end, and returns its
// name. Object names sort by creation time, so only the first block in the listing must be checked.
func findInPartition(ctx context.Context, bucket objects.Bucket, t *raftlogv1.Tombstone) (left string, err error) {
	end := time.Unix(int64(t.GetPartition()), 0).Add(retention.PartitionDuration)
	for entry, err := range bucket.List(ctx, objects.ListOptions{Prefix: removed.Folder(t.GetTenant(), t.GetShard())}) {
		if errors.Is(err, objects.ErrName) {
			break
		}
		if err != nil {
			return "", err
		}
		location, isBlock := blockobject.Parse(entry.Name)
		if !isBlock {
			continue
		}
		if ulid.Time(location.ID.Time()).Before(end) {
			return entry.Name, nil
		}
		break
	}
	return "", nil
}
