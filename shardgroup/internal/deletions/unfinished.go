package deletions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/records"
	"github.com/skerrydb/skerry/statemachine"
)

// This file completes the deletions of tenants that a crash or a timeout has interrupted (invariant begun-deletions-finish).

const (
	// For askFor after its cutoff, a stream's leader checks that a deletion has reached the tenant's group. For repeatFor,
	// the leader of that group repeats it in the streams even if none of its own blocks is left.
	askFor, repeatFor = 24 * time.Hour, time.Hour
	// laterAfter is how long after the cutoff a block's data may end, because segments stay open and clocks differ.
	laterAfter = time.Minute
	// checkPause spreads a new leader's checks of old deletions.
	checkPause = 60 * time.Millisecond
	// finishTimeout bounds one call. What it has deleted stays deleted, so a large tenant may take several.
	finishTimeout = 30 * time.Second
	// unfinishedMax bounds the deletions of one group in a node's report.
	unfinishedMax = 10
)

var errLaterData = errors.New("its remaining blocks may also hold later data")

// finishDeletions checks each deletion of a tenant that a group knows, and completes it if necessary. It runs until the
// context ends.
func (d *Deletions) finishDeletions(ctx context.Context, g *raft.Replica) {
	defer d.unfinished.Delete(g.GroupID)
	f := &finisher{Deletions: d, group: g, checked: map[statemachine.TenantDeletion]bool{}}
	for ; ctx.Err() == nil; loops.Pause(ctx, d.options.Interval) {
		if d.options.Cluster.Map() == nil || d.options.Cluster.Restoring() {
			continue
		}
		// A new deletion waits for the next round, so that its router can normally finish first.
		f.finishSome(ctx)
		if err := g.Inspect(f.list); err != nil && ctx.Err() == nil {
			d.log.Debug("the deletions of tenants cannot be read", zap.Uint64("group", g.GroupID), zap.Error(err))
		}
	}
}

// finisher is one leader's knowledge of its group's deletions.
type finisher struct {
	*Deletions
	group *raft.Replica
	// version is that of the group's deletions at the last listing.
	version uint64
	listed  bool
	// open has the deletions that are not in checked yet, the newest first.
	open    []openDeletion
	checked map[statemachine.TenantDeletion]bool
}

type openDeletion struct {
	statemachine.TenantDeletion
	// refused is when the deletion was last found beside later data.
	refused time.Time
}

func (f *finisher) list(v statemachine.View) error {
	version, err := v.DeletionsVersion()
	if err != nil || f.listed && version == f.version {
		return err
	}
	all, err := v.TenantDeletions()
	if err != nil {
		return err
	}
	f.version = version
	f.listed = true
	f.open = nil
	checked := map[statemachine.TenantDeletion]bool{}
	for _, deletion := range all {
		if f.checked[deletion] {
			checked[deletion] = true
		} else if deletion.Keyspace == clusterv1.Keyspace_KEYSPACE_TENANT || f.age(deletion) < askFor {
			f.open = append(f.open, openDeletion{TenantDeletion: deletion})
		}
	}
	f.checked = checked
	slices.SortFunc(f.open, func(a, b openDeletion) int { return cmp.Compare(b.Until, a.Until) })
	return nil
}

func (f *finisher) age(deletion statemachine.TenantDeletion) time.Duration {
	return f.options.Clock.Time().Sub(time.UnixMilli(int64(deletion.Until)))
}

// finishSome works on the open deletions for about one interval. Those that fail go to the end.
func (f *finisher) finishSome(ctx context.Context) {
	began := time.Now()
	for n := len(f.open); n > 0 && time.Since(began) < f.options.Interval && ctx.Err() == nil; n-- {
		next := f.open[0]
		f.open = f.open[1:]
		if time.Since(next.refused) < laterAfter {
			f.open = append(f.open, next)
			continue
		}
		err := f.finish(ctx, next.TenantDeletion)
		if errors.Is(err, errLaterData) {
			next.refused = time.Now()
		}
		if err != nil {
			f.log.Debug("the deletion of a tenant cannot be completed yet", zap.String("tenant", next.Tenant), zap.Error(err))
			f.open = append(f.open, next)
		} else {
			f.checked[next.TenantDeletion] = true
		}
		loops.Pause(ctx, checkPause)
	}
	var refused []records.Deletion
	for _, deletion := range f.open {
		if !deletion.refused.IsZero() && len(refused) < unfinishedMax {
			refused = append(refused, records.Deletion{Tenant: deletion.Tenant, Until: deletion.Until})
		}
	}
	f.unfinished.Store(f.group.GroupID, refused)
}

// finish repeats a deletion in the same order as a router, unless that is unnecessary or could delete later data.
func (f *finisher) finish(ctx context.Context, deletion statemachine.TenantDeletion) error {
	own := clusterv1.TenantRef(deletion.Tenant)
	request := &nodev1.DeleteTenantRequest{UnfinishedTenant: deletion.Tenant, Until: deletion.Until, DryRun: true}
	found, err := f.deleteIn(ctx, own, request)
	if err != nil {
		return err
	}
	known, left, besideLater := true, false, false
	for _, response := range found {
		known = known && response.GetKnown()
		left = left || response.GetBlocks() > 0
		besideLater = besideLater || response.GetBesideLaterData()
	}
	switch {
	case known && deletion.Keyspace == clusterv1.Keyspace_KEYSPACE_STREAM: // The tenant's group takes care of it.
		return nil
	case known && !left && f.age(deletion) > repeatFor:
		return nil
	case besideLater:
		return errLaterData
	}
	request.DryRun = false
	if _, err := f.deleteIn(ctx, &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}, request); err != nil {
		return err
	}
	_, err = f.deleteIn(ctx, own, request)
	return err
}

// deleteIn sends a request to each range in a span. A range that fails does not keep it from the others.
func (d *Deletions) deleteIn(ctx context.Context, span *clusterv1.RangeRef, template *nodev1.DeleteTenantRequest,
) (responses []*nodev1.DeleteTenantResponse, failed error) {
	for _, piece := range d.options.Cluster.Map().Cover(span.Keyspace, span.Lo, span.Hi) {
		request := proto.CloneOf(template)
		request.GroupId = piece.GroupID
		request.Ranges = []*clusterv1.RangeRef{piece.Ref}
		response, err := d.call(ctx, request)
		responses = append(responses, response)
		failed = cmp.Or(failed, err)
	}
	return responses, failed
}

// call sends a request to this node if it has the group, and else to any voter.
func (d *Deletions) call(ctx context.Context, request *nodev1.DeleteTenantRequest) (*nodev1.DeleteTenantResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	attempt := 0
	if _, err := d.options.Groups.Replica(request.GetGroupId()); err != nil {
		attempt = rand.Int()
	}
	node, err := d.options.Peers.ForGroup(request.GetGroupId(), attempt)
	if err != nil {
		return nil, err
	}
	return node.DeleteTenant(ctx, request)
}

// describeUnfinished serves a dry run.
func (d *Deletions) describeUnfinished(ctx context.Context, group *raft.Replica, request *nodev1.DeleteTenantRequest,
) (*nodev1.DeleteTenantResponse, error) {
	if len(request.GetRanges()) != 1 {
		return nil, fmt.Errorf("%w: a dry run takes one range", fault.ErrBadRequest)
	}
	ref := request.GetRanges()[0]
	deletion := statemachine.TenantDeletion{Keyspace: ref.GetKeyspace(), Tenant: request.GetUnfinishedTenant(), Until: request.GetUntil()}
	var left statemachine.Undeleted
	_, err := group.Read(ctx, statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
		owned := slices.ContainsFunc(v.Ranges, func(r *clusterv1.Range) bool { return r.Covers(ref) })
		moving := slices.ContainsFunc(v.Moves, func(m *raftlogv1.Move) bool { return m.GetBefore().Overlaps(ref) })
		if !owned || moving {
			return fmt.Errorf("%w: the range is being moved", fault.ErrNotReady)
		}
		left, err = v.Undeleted(ctx, deletion)
		return err
	}})
	later := left.DataEnd > int64(request.GetUntil())+laterAfter.Milliseconds()
	return &nodev1.DeleteTenantResponse{Known: left.Known, Blocks: left.Blocks, BesideLaterData: later}, err
}

// ReportUnfinished adds the deletions that only an operator can complete to the node's report.
func (d *Deletions) ReportUnfinished(report *nodev1.NodeReport) {
	for _, refused := range d.unfinished.Range {
		for _, deletion := range refused.([]records.Deletion) {
			if report.UnappliedDeletions == nil {
				report.UnappliedDeletions = map[string]*raftlogv1.DeletedService{}
			}
			id := records.Record{Deletion: &deletion}.ID()
			report.UnappliedDeletions[id] = &raftlogv1.DeletedService{Tenant: deletion.Tenant, Until: deletion.Until}
		}
	}
}
