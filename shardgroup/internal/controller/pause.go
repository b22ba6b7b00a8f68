package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/statemachine"
)

// This file pauses and resumes compaction for new groups and for restores. See "The pause" in ../compactor/DESIGN.md.

// activating holds the timeout and the concurrency limits for activate, which makes four calls in a row.
var activating = &pace{4 * stepTimeout, 16, 16}

// inTurn runs a function that pauses or resumes compaction, one such function at a time. The function gets a map from a linearizable read, so that a deposed
// controller does not repeat what its successor has already undone.
func (c *Controller) inTurn(ctx context.Context, change func(placement.Picture) error) error {
	select {
	case c.pausing <- struct{}{}:
		defer func() { <-c.pausing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	m, err := c.group.Read(ctx, statemachine.ReadMap{})
	if err != nil {
		return err
	}
	picture, _, err := c.picture()
	if err != nil {
		return err
	}
	picture.Map = m.(*clusterv1.RangeMap)
	return change(picture)
}

func creating(g *clusterv1.Group) bool {
	return g.GetState() == clusterv1.GroupState_GROUP_STATE_CREATING
}

// activate pauses compaction in a new group if all other groups are paused, or else resumes it, and then lets the group receive ranges.
func (c *Controller) activate(ctx context.Context, a placement.Action) error {
	return c.inTurn(ctx, func(p placement.Picture) error {
		paused, err := c.allPaused(ctx, p)
		if err == nil {
			err = c.setPaused(ctx, p, paused, func(g *clusterv1.Group) bool { return g.GetGroupId() == a.Group && creating(g) })
		}
		if err == nil {
			_, err = c.act(ctx, p, a, 0)
		}
		return err
	})
}

// allPaused reports whether compaction is paused in all groups that own ranges and respond. At least one must respond.
func (c *Controller) allPaused(ctx context.Context, p placement.Picture) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.stretch(stepTimeout))
	defer cancel()
	owners := map[uint64]bool{}
	for _, r := range p.Map.GetRanges() {
		owners[r.GetGroupId()] = true
	}
	var paused, running atomic.Bool
	owns := func(g *clusterv1.Group) bool { return owners[g.GetGroupId()] }
	err := c.callGroups(ctx, p, owns, func(ctx context.Context, node peers.Node, id uint64) error {
		status, err := node.CompactionStatus(ctx, &nodev1.CompactionStatusRequest{GroupId: id, Limit: 1})
		if status.GetPaused() {
			paused.Store(true)
		} else if err == nil {
			running.Store(true)
			cancel()
		}
		return err
	})
	if paused.Load() || running.Load() {
		return !running.Load(), nil
	}
	return false, err
}

func (c *Controller) setPaused(ctx context.Context, p placement.Picture, paused bool, chosen func(*clusterv1.Group) bool) error {
	action := nodev1.ControlCompactionRequest_ACTION_RESUME
	if paused {
		action = nodev1.ControlCompactionRequest_ACTION_PAUSE
	}
	return c.callGroups(ctx, p, chosen, func(ctx context.Context, node peers.Node, id uint64) error {
		_, err := node.ControlCompaction(ctx, &nodev1.ControlCompactionRequest{GroupId: id, Action: action})
		return err
	})
}

// callGroups calls a live replica of each chosen data group, if possible the leader. It returns the first error, marked as retryable.
func (c *Controller) callGroups(ctx context.Context, p placement.Picture, chosen func(*clusterv1.Group) bool,
	call func(context.Context, peers.Node, uint64) error) error {
	callGroup := func(id uint64) error {
		nodes := replicasOf(p, id, c.placement().AliveWithin)
		if len(nodes) == 0 {
			return errors.New("no live node has a replica")
		}
		node, err := c.options.Peers.Node(nodes[0])
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, c.stretch(stepTimeout))
		defer cancel()
		return call(ctx, node, id)
	}
	var calls errgroup.Group
	calls.SetLimit(brief.perNode)
	for _, g := range p.Map.GetGroups() {
		if id := g.GetGroupId(); id != clusterv1.DirectoryGroup && chosen(g) {
			calls.Go(func() error {
				if err := callGroup(id); err != nil {
					return fmt.Errorf("%w: pause or resume compaction: group %d: %v", fault.ErrNotReady, id, err)
				}
				return nil
			})
		}
	}
	return calls.Wait()
}

// advanceRestoration changes the state of a restore in the directory. A request for LOADING, the state in which every
// restore starts, pauses compaction. A request for DONE first pauses or resumes all groups as the operator last asked,
// so that nothing is left to do afterwards.
func (o *operating) advanceRestoration(ctx context.Context, want *clusterv1.Restoration) (response *nodev1.OperateResponse, err error) {
	err = o.inTurn(ctx, func(p placement.Picture) (err error) {
		r := p.Map.GetCluster().GetRestoration()
		serves := func(g *clusterv1.Group) bool {
			return !creating(g) && !(r.Loading() && slices.Contains(r.GetGroupIds(), g.GetGroupId()))
		}
		change := &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_AdvanceRestoration{AdvanceRestoration: want}}
		switch {
		case r.GetBackupId() != want.GetBackupId() || o.request.GetDryRun():
		case want.Loading() && !r.Open():
			return fmt.Errorf("%w: another command has completed the restore in the meantime: repeat this command", fault.ErrUnwise)
		case want.Loading():
			err = o.setPaused(ctx, p, true, serves)
		case want.GetState() == clusterv1.Restoration_STATE_DONE && !r.Loading() && r.Open():
			change.ExpectedMapVersion = p.Map.GetCluster().GetMapVersion()
			err = o.setPaused(ctx, p, r.GetPaused(), serves)
		}
		if err == nil {
			response, err = o.change(ctx, nil, change)
		}
		return err
	})
	return response, err
}
