package raft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Timeouts for membership: a change needs one commit, and a read needs one ReadIndex round.
const (
	membershipTimeout     = 4 * time.Second
	membershipReadTimeout = 2 * time.Second
)

// membershipCache saves a ReadIndex round for each report, since the membership rarely changes.
type membershipCache struct {
	mu    sync.Mutex
	known *nodev1.Membership
	// reading is closed when the read in flight ends. It is nil if there is none.
	reading chan struct{}
}

// Membership returns the group's members, with a linearizable read.
func (g *Replica) Membership(ctx context.Context) (*nodev1.Membership, error) {
	ctx, cancel := context.WithTimeout(ctx, g.Stretch(membershipTimeout))
	defer cancel()
	m, err := g.host.SyncGetShardMembership(ctx, g.GroupID)
	if err = cmp.Or(g.stopped(), err); err != nil {
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fromRaft(err))
	}
	answer := &nodev1.Membership{ConfigId: m.ConfigChangeID, Voters: m.Nodes, Learners: m.NonVotings}
	for id := range m.Removed {
		answer.Removed = append(answer.Removed, id)
	}
	return answer, nil
}

// recentMembership returns the cached membership. If configID shows that it has changed, it is read again in the background. The
// caller waits for that read only until the context ends, so that an unresponsive group cannot delay the node's heartbeat and
// make the node look dead.
func (h *Host) recentMembership(ctx context.Context, g *Replica, configID uint64) *nodev1.Membership {
	c := &g.members
	c.mu.Lock()
	if c.known.GetConfigId() == configID && configID != 0 {
		defer c.mu.Unlock()
		return c.known
	}
	reading := c.reading
	if reading == nil {
		reading = make(chan struct{})
		c.reading = reading
		h.background.Go(func() {
			attempt, cancel := context.WithTimeout(h.life, g.Stretch(membershipReadTimeout))
			defer cancel()
			m, err := g.Membership(attempt)
			c.mu.Lock()
			defer c.mu.Unlock()
			if err == nil {
				c.known = m
			}
			c.reading = nil
			close(reading)
		})
	}
	c.mu.Unlock()
	select {
	case <-reading:
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known
}

// ChangeMembership proposes one change, which applies only if the membership still has the request's config id. After an error
// the change may still take effect, so the caller must read the membership again before the next change.
func (g *Replica) ChangeMembership(ctx context.Context, request *nodev1.ChangeMembershipRequest) error {
	g.sole.possible.Store(false)
	var state *dragonboat.RequestState
	var err error
	timeout := g.Stretch(membershipTimeout)
	replica, config := request.GetReplicaId(), request.GetConfigId()
	switch request.GetChange() {
	case nodev1.ChangeMembershipRequest_CHANGE_ADD_LEARNER:
		g.forgetStart(ctx)
		state, err = g.host.RequestAddNonVoting(g.GroupID, replica, request.GetNodeId(), config, timeout)
	case nodev1.ChangeMembershipRequest_CHANGE_ADD_VOTER:
		state, err = g.host.RequestAddReplica(g.GroupID, replica, request.GetNodeId(), config, timeout)
	case nodev1.ChangeMembershipRequest_CHANGE_REMOVE:
		state, err = g.host.RequestDeleteReplica(g.GroupID, replica, config, timeout)
	default:
		return fmt.Errorf("%w: unknown change of membership %v", fault.ErrBadRequest, request.GetChange())
	}
	if err != nil {
		return fmt.Errorf("group %d: %w", g.GroupID, fromRaft(err))
	}
	defer state.Release()
	select {
	case result := <-state.ResultC():
		switch {
		case result.Completed():
			return nil
		case result.Rejected():
			return fmt.Errorf("group %d: %w: the group's membership has changed since the request was made", g.GroupID, fault.ErrNotReady)
		case result.Dropped():
			return fmt.Errorf("group %d has no leader: %w", g.GroupID, fault.ErrNotReady)
		}
		return fmt.Errorf("group %d: %w", g.GroupID, fault.ErrAmbiguous)
	case <-time.After(timeout): // dragonboat's own timeout does not fire while the disk hangs
		return fmt.Errorf("group %d: %w", g.GroupID, fault.ErrAmbiguous)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// TransferLeader asks the leader to hand over.
func (g *Replica) TransferLeader(replicaID uint64) error {
	err := g.host.RequestLeaderTransfer(g.GroupID, replicaID)
	if errors.Is(err, dragonboat.ErrInvalidOperation) {
		return fmt.Errorf("group %d: %w: replica %d cannot lead", g.GroupID, fault.ErrBadRequest, replicaID)
	}
	return fromRaft(err)
}
