package shardgroup

import (
	"context"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/kept"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// censusTimeout is how long MeasureLoad waits for the sizes of ranges to be counted.
const censusTimeout = 500 * time.Millisecond

// MeasureLoad returns the load that this node has measured. It does not wait for the replicas to catch up.
func (s service) MeasureLoad(ctx context.Context, request *nodev1.MeasureLoadRequest) (*nodev1.MeasureLoadResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()
	sizes, uncounted := s.node.census.Samples(ctx, request)
	return &nodev1.MeasureLoadResponse{Samples: append(sizes, s.node.meter.Samples(time.Now(), int(request.GetSamples()))...), Uncounted: uncounted}, nil
}

func (s service) PlanRebalance(ctx context.Context, request *nodev1.PlanRebalanceRequest) (*nodev1.PlanRebalanceResponse, error) {
	c := s.node.controller.Load()
	if c == nil {
		return nil, groups.NotLeader(s.node.groups, clusterv1.DirectoryGroup)
	}
	answer, err := c.PlanRebalance(ctx, request.GetGoal())
	return answer, fault.ToStatus(err, clusterv1.DirectoryGroup)
}

// counted returns the node's replica of a group, whose ranges load.Census measures, or nil if there is none.
func (n *Node) counted(group uint64) load.Replica {
	if g := n.host.Replica(group); g != nil {
		return countedReplica{g, n}
	}
	return nil
}

type countedReplica struct {
	*raft.Replica
	node *Node
}

// Keep implements load.Replica.
func (r countedReplica) Keep(ctx context.Context, key statemachine.ScanKey, count []byte) error {
	if r.Epoch() == 0 || !r.node.cluster.Supports(clusterv1.FeatureKeptScans) {
		return nil
	}
	propose := func(c groups.Command) (*raftlogv1.Result, error) { return groups.Propose(ctx, r.Replica, c) }
	return kept.Group{Inspect: r.Inspect, Propose: propose}.Store(key, 0, count)
}
