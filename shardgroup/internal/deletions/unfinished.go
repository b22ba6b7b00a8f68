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

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/statemachine"
)

// This file completes the deletions of tenants and services that a crash or a timeout has interrupted
// (invariant begun-deletions-finish).

const (
	// For askFor after its cutoff, a leader checks that a deletion has reached all of the tenant's groups. For repeatFor,
	// the leaders of those groups repeat it in the streams even if none of their own blocks is left.
	askFor, repeatFor = 24 * time.Hour, time.Hour
	// laterAfter is how long after the cutoff a block's data may end, because segments stay open and clocks differ.
	laterAfter = time.Minute
	// spannedAfter is the stricter margin of skerry tenants delete -until, which is recovery.OpenSegmentTime.
	spannedAfter = 2 * time.Second
	// checkPause spreads a new leader's checks of old deletions.
	checkPause = 60 * time.Millisecond
	// finishTimeout bounds one call. What it has deleted stays deleted, so a large tenant may take several.
	finishTimeout = 30 * time.Second
	// unfinishedMax bounds the deletions of one group in a node's report.
	unfinishedMax = 10
)

var (
	errLaterData = errors.New("its remaining blocks may also hold later data")
	allStreams   = &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}
)

// finishDeletions checks each deletion that a group knows, and completes it if necessary. It runs until the context ends.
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
			d.log.Debug("the deletions cannot be read", zap.Uint64("group", g.GroupID), zap.Error(err))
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
	state   *nodev1.UnappliedState
}

func (o openDeletion) record() records.Deletion {
	return records.DeletionOf(o.Message())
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
		inPieces := deletion.Keyspace == clusterv1.Keyspace_KEYSPACE_TENANT && deletion.Service == ""
		if f.checked[deletion] {
			checked[deletion] = true
		} else if inPieces || f.age(deletion) < askFor {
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
		err := f.finish(ctx, next)
		if errors.Is(err, errLaterData) {
			next.refused = time.Now()
			next.state = f.StateOf(ctx, next.record())
			next.state.Begun = true // This group knows the deletion, even if it has just failed to respond.
		}
		if err != nil {
			f.log.Debug("a deletion cannot be completed yet", zap.Stringer("deletion", next.record()), zap.Error(err))
			f.open = append(f.open, next)
		} else {
			f.checked[next.TenantDeletion] = true
		}
		loops.Pause(ctx, checkPause)
	}
	var refused []openDeletion
	for _, deletion := range f.open {
		if !deletion.refused.IsZero() && len(refused) < unfinishedMax {
			refused = append(refused, deletion)
		}
	}
	f.unfinished.Store(f.group.GroupID, refused)
}

// finish repeats a deletion in the same order as a router, unless that is unnecessary or could delete later data.
func (f *finisher) finish(ctx context.Context, deletion openDeletion) error {
	own := clusterv1.TenantRef(deletion.Tenant)
	var found responses
	err := f.askRanges(ctx, peers.Node.InspectDeletion, own, deletion.record(), &found)
	switch {
	case err != nil:
		return err
	case !found.unknown && deletion.Keyspace == clusterv1.Keyspace_KEYSPACE_STREAM: // The tenant's group takes care of it.
		return nil
	case !found.unknown && !found.left && f.age(deletion.TenantDeletion) > repeatFor:
		return nil
	case found.besideLater:
		return errLaterData
	}
	for _, span := range []*clusterv1.RangeRef{allStreams, own} {
		err := f.askRanges(ctx, peers.Node.FinishDeletion, span, deletion.record(), &found)
		if found.besideLater {
			return errLaterData
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// StateOf asks all groups what an operator can do about a deletion. It leaves out those that do not respond.
func (d *Deletions) StateOf(ctx context.Context, deletion records.Deletion) *nodev1.UnappliedState {
	var found responses
	_ = d.askRanges(ctx, peers.Node.InspectDeletion, allStreams, deletion, &found)
	_ = d.askRanges(ctx, peers.Node.InspectDeletion, clusterv1.TenantRef(deletion.Tenant), deletion, &found)
	return &nodev1.UnappliedState{Begun: found.known, Spanned: found.spanned}
}

// responses sums up what some ranges have returned. Each field is true if it holds for any of them.
type responses struct {
	known, unknown, left, besideLater, spanned bool
}

func (r *responses) add(response *nodev1.DeletionRest) {
	r.known = r.known || response.GetKnown()
	r.unknown = r.unknown || !response.GetKnown()
	r.left = r.left || response.GetBlocks() > 0
	r.besideLater = r.besideLater || response.GetBesideLaterData()
	r.spanned = r.spanned || response.GetSpanned()
}

// method is a method of peers.Node.
type method[In, Out any] func(peers.Node, context.Context, In) (Out, error)

// askRanges sends a deletion to each range in a span. A range that fails does not keep it from the others.
func (d *Deletions) askRanges(ctx context.Context, rpc method[*nodev1.BegunDeletion, *nodev1.DeletionRest],
	span *clusterv1.RangeRef, deletion records.Deletion, sum *responses) (failed error) {
	what := deletion.Message()
	for _, piece := range d.options.Cluster.Map().Cover(span.Keyspace, span.Lo, span.Hi) {
		response, err := call(ctx, d, rpc, &nodev1.BegunDeletion{GroupId: piece.GroupID, Range: piece.Ref, Deletion: what})
		failed = cmp.Or(failed, err)
		sum.add(response)
	}
	return failed
}

// call sends a request to this node if it has the group, and else to any voter.
func call[In interface{ GetGroupId() uint64 }, Out any](ctx context.Context, d *Deletions, rpc method[In, Out], request In,
) (none Out, _ error) {
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	attempt := 0
	if _, err := d.options.Groups.Replica(request.GetGroupId()); err != nil {
		attempt = rand.Int()
	}
	node, err := d.options.Peers.ForGroup(request.GetGroupId(), attempt)
	if err != nil {
		return none, err
	}
	return rpc(node, ctx, request)
}

// ofTenant returns the request that would delete the whole tenant of a begun deletion.
func ofTenant(begun *nodev1.BegunDeletion) *nodev1.DeleteTenantRequest {
	return &nodev1.DeleteTenantRequest{
		GroupId: begun.GetGroupId(), Ranges: []*clusterv1.RangeRef{begun.GetRange()},
		Tenant: begun.GetDeletion().GetTenant(), Until: begun.GetDeletion().GetUntil(),
	}
}

// FinishDeletion completes a deletion in one range, unless that could delete later data. It writes no record, because
// leaders write those that are missing.
func (d *Deletions) FinishDeletion(ctx context.Context, request *nodev1.BegunDeletion) (*nodev1.DeletionRest, error) {
	rest, err := d.InspectDeletion(ctx, request)
	switch {
	case err != nil || rest.BesideLaterData:
		return rest, err
	case request.Deletion.Service == "":
		_, err = d.deleteTenant(ctx, ofTenant(request))
	case !rest.Known: // Repeating the command would restart rewrites that have stopped.
		err = d.deleteService(ctx, &nodev1.DeleteServiceRequest{
			GroupId: request.GroupId, Ranges: []*clusterv1.RangeRef{request.Range}, Deletion: request.Deletion,
		})
	}
	return rest, fault.ToStatus(err, request.GroupId)
}

// InspectDeletion returns what a deletion has yet to remove from one range.
func (d *Deletions) InspectDeletion(ctx context.Context, request *nodev1.BegunDeletion) (*nodev1.DeletionRest, error) {
	group, err := d.checkDeletion(ofTenant(request))
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	ref, what := request.GetRange(), request.GetDeletion()
	deletion := statemachine.TenantDeletion{
		Keyspace: ref.GetKeyspace(), Tenant: what.Tenant, Service: what.Service,
		Until: what.Until, Window: what.Window(),
	}
	var left statemachine.Undeleted
	_, err = group.Read(ctx, statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
		owned := slices.ContainsFunc(v.Ranges, func(r *clusterv1.Range) bool { return r.Covers(ref) })
		moving := slices.ContainsFunc(v.Moves, func(m *raftlogv1.Move) bool { return m.GetBefore().Overlaps(ref) })
		if !owned || moving {
			return fmt.Errorf("%w: the range is being moved", fault.ErrNotReady)
		}
		left, err = v.Undeleted(ctx, deletion)
		return err
	}})
	if err != nil {
		return nil, fault.ToStatus(err, request.GroupId)
	}
	until := int64(what.Until)
	return &nodev1.DeletionRest{
		Known: left.Known, Blocks: left.Blocks,
		BesideLaterData: left.DataEnd > until+laterAfter.Milliseconds(),
		Spanned:         left.CompactedEnd > until+spannedAfter.Milliseconds(),
	}, nil
}

// ReportUnfinished adds the deletions that only an operator can complete to the node's report.
func (d *Deletions) ReportUnfinished(report *nodev1.NodeReport) {
	for _, refused := range d.unfinished.Range {
		for _, deletion := range refused.([]openDeletion) {
			recorder.AddUnapplied(report, deletion.record(), deletion.state)
		}
	}
}
