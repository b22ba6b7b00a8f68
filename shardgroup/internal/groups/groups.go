// Package groups lets the features of a node look up its replicas and propose commands to them.
package groups

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// ErrNotLeading is returned by a replica that does not lead its group. It makes routers look for the leader.
var ErrNotLeading = fmt.Errorf("%w: this replica is not the leader, or has only just been elected: retry on the leader", fault.ErrNotReady)

// Groups are the groups that have a replica on this node.
type Groups interface {
	// Replica returns the node's replica of a group, or an error that says why none runs.
	Replica(groupID uint64) (*raft.Replica, error)
	// Data is like Replica, but only for data groups. It refuses the directory, whose state machine has no commands about blocks.
	Data(groupID uint64) (*raft.Replica, error)
	// Led returns the data groups that the node leads, in the order of their ids.
	Led() []*raft.Replica
	// WithLeader adds to an error which node leads the group, so that a router can go there.
	WithLeader(err error, groupID uint64) error
	// Propose calls the package-level function Propose.
	Propose(ctx context.Context, g *raft.Replica, command Command) (*raftlogv1.Result, error)
	// StillLeads reports whether the given leader epoch was still the group's latest when the call started.
	StillLeads(ctx context.Context, g *raft.Replica, epoch uint64) (bool, error)
}

// Disk is the node's disk.
type Disk interface {
	// RoomForBlocks returns an error if the disk is too full for more blocks.
	RoomForBlocks() error
}

// Member is what the node knows about its replicas from the cluster's map.
type Member interface {
	// Stopped returns why the node's replica of a group has stopped permanently, or nil.
	Stopped(groupID uint64) error
	// LeaderNode returns the node that leads a group, or "" if that is not known.
	LeaderNode(groupID uint64) string
}

// New returns the groups that a host runs.
func New(host *raft.Host, member Member) Groups { return hosted{host, member} }

type hosted struct {
	host   *raft.Host
	member Member
}

func (h hosted) Replica(groupID uint64) (*raft.Replica, error) {
	if g := h.host.Replica(groupID); g != nil {
		return g, nil
	}
	if err := h.member.Stopped(groupID); err != nil {
		return nil, err
	}
	if h.host.Suspended() {
		return nil, raft.ErrSuspended
	}
	return nil, fmt.Errorf("group %d: %w", groupID, fault.ErrNotHere)
}

func (h hosted) Data(groupID uint64) (*raft.Replica, error) {
	if groupID == clusterv1.DirectoryGroup {
		return nil, fmt.Errorf("%w: group %d is the directory group, which holds no block metadata", fault.ErrBadRequest, groupID)
	}
	return h.Replica(groupID)
}

func (h hosted) Led() []*raft.Replica {
	return slices.DeleteFunc(h.host.Replicas(), func(g *raft.Replica) bool { return g.GroupID == clusterv1.DirectoryGroup || g.Epoch() == 0 })
}

func (h hosted) WithLeader(err error, groupID uint64) error {
	return fault.WithLeader(err, h.member.LeaderNode(groupID))
}

func (hosted) Propose(ctx context.Context, g *raft.Replica, command Command) (*raftlogv1.Result, error) {
	return Propose(ctx, g, command)
}

func (hosted) StillLeads(ctx context.Context, g *raft.Replica, epoch uint64) (leads bool, err error) {
	_, err = g.Read(ctx, statemachine.Inspect{Fn: func(v statemachine.View) error {
		leads = v.LeaderEpoch == epoch
		return nil
	}})
	return leads, err
}

// NotLeader returns the status error with which a node that does not lead a group refuses a call that only the leader can serve.
func NotLeader(all Groups, groupID uint64) error {
	return fault.ToStatus(all.WithLeader(fmt.Errorf("%w: this node does not lead group %d", fault.ErrNotReady, groupID), groupID), groupID)
}

// CheckRanges returns an error if a span is invalid or if spans overlap. Data that lies in two spans would be returned twice.
func CheckRanges(ranges []*clusterv1.RangeRef) error {
	sorted := slices.Clone(ranges)
	for _, ref := range sorted {
		if !ref.Valid() {
			return fmt.Errorf("%w: the request has no valid range", fault.ErrBadRequest)
		}
	}
	slices.SortFunc(sorted, func(a, b *clusterv1.RangeRef) int {
		return cmp.Or(cmp.Compare(a.GetKeyspace(), b.GetKeyspace()), cmp.Compare(a.GetLo(), b.GetLo()))
	})
	for i := 1; i < len(sorted); i++ {
		if sorted[i-1].GetKeyspace() == sorted[i].GetKeyspace() && sorted[i-1].Contains(sorted[i].GetLo()) {
			return fmt.Errorf("%w: ranges overlap", fault.ErrBadRequest)
		}
	}
	return nil
}
