package raft

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// Describe returns the status of the node's replicas, for a report. It waits for membership reads until the context ends.
func (h *Host) Describe(ctx context.Context) []*nodev1.GroupReplica {
	groups := h.Replicas()
	raft := h.NodeHost()
	if raft == nil {
		return nil
	}
	shards := map[uint64]dragonboat.ShardInfo{}
	for _, shard := range raft.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}).ShardInfoList {
		shards[shard.ShardID] = shard
	}
	answers := make([]*nodev1.GroupReplica, len(groups))
	var asking sync.WaitGroup
	for i, g := range groups {
		answers[i] = g.Describe()
		if fault := h.refusals.givenUp(g.GroupID); fault != nil {
			answers[i].State, answers[i].Error = nodev1.ReplicaState_REPLICA_STATE_FAILED, fault.Error()
		}
		h.DescribeFailure(answers[i])
		// Only the leader reports the membership, because a follower's view may be stale.
		if shard := shards[g.GroupID]; answers[i].GetLeaderReplicaId() == g.ID && !shard.Pending {
			asking.Go(func() {
				members := h.recentMembership(ctx, g, shard.ConfigChangeIndex)
				answers[i].Membership = members
				answers[i].SilentFollowers = g.followers.silent(g.ID, answers[i].GetTerm(), members, g.followerTimeout, time.Now())
				for id := range members.GetVoters() {
					if _, silent := answers[i].SilentFollowers[id]; !silent && answers[i].SilentFollowers != nil {
						answers[i].RespondingVoters = append(answers[i].RespondingVoters, id)
					}
				}
			})
		}
	}
	asking.Wait()
	return answers
}

// LeaderOf returns the replica that leads a group, as far as this node knows; 0 for none.
func (h *Host) LeaderOf(groupID uint64) uint64 {
	raft := h.NodeHost()
	if raft == nil {
		return 0
	}
	leader, _, known, err := raft.GetLeaderID(groupID)
	if err != nil || !known {
		return 0
	}
	return leader
}

// Describe returns the local replica's status, without waiting for it to catch up.
func (g *Replica) Describe() *nodev1.GroupReplica {
	replica := &nodev1.GroupReplica{
		GroupId: g.GroupID, ReplicaId: g.ID, State: nodev1.ReplicaState_REPLICA_STATE_RUNNING,
	}
	status, err := g.status.Get(g, statemachine.ReadStatus{})
	if err != nil {
		replica.Error = err.Error()
		return replica
	}
	replica.AppliedIndex, replica.LeaderEpoch, replica.LogTime = status.Applied, status.LeaderEpoch, status.LogTime
	replica.Blocks, replica.ObjectBytes, replica.Ranges = status.Blocks, status.ObjectBytes, status.Ranges
	replica.Initialised, replica.Moves, replica.Strays = status.GroupID != 0, status.Moves, status.Strays
	leader, term, known, err := g.host.GetLeaderID(g.GroupID)
	switch {
	case err != nil: // dragonboat has stopped the replica
		replica.Error = err.Error()
	case known:
		replica.LeaderReplicaId, replica.Term = leader, term
	}
	return replica
}

// Cached caches the result of a query until the replica's state changes. Reports and plans repeat the same queries, and most
// replicas are idle.
type Cached[T any] struct {
	mu    sync.Mutex
	known bool
	at    uint64 // value of Replica.changes just before the result was read
	value T
	// failure is the error of the last read that failed.
	failure atomic.Pointer[error]
}

// Get returns the result of a query on the replica's local state. Every call must pass the same query, and the caller must not
// modify the result.
func (c *Cached[T]) Get(g *Replica, query statemachine.Query) (T, error) {
	return c.get(c.failure.Load(), &g.changes, func() (any, error) { return g.ReadStale(query) })
}

// get shares a failure with all callers that have waited for it; earlier is the last failure before the caller arrived.
// A read of a damaged table can take a second, so if each caller repeated it, their queue would grow without a bound.
func (c *Cached[T]) get(earlier *error, changes *atomic.Uint64, read func() (any, error)) (none T, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := changes.Load()
	if c.known && c.at == at {
		return c.value, nil
	}
	if failure := c.failure.Load(); failure != earlier {
		return none, *failure
	}
	answer, err := read()
	if err != nil {
		c.failure.Store(new(err))
		return none, err
	}
	c.known, c.at, c.value = true, at, answer.(T)
	return c.value, nil
}
