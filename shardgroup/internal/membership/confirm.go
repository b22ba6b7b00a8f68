package membership

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

const (
	// confirmTimeout limits the total time of one pass that confirms the removal of replicas. askTimeout limits each call within the pass.
	confirmTimeout  = 3 * time.Second
	askTimeout      = time.Second
	confirmParallel = 8
)

// removeSurplus removes the local replicas that the map no longer places on this node, once it has confirmed that they left their
// groups. It returns the number of removed replicas.
func (r *reconciler) removeSurplus(ctx context.Context, surplus map[uint64]uint64) (removed int) {
	if len(surplus) == 0 {
		return 0
	}
	for groupID, replicaID := range r.confirmRemovals(ctx, surplus) {
		if err := r.host.RemoveReplica(groupID, replicaID); err != nil {
			r.log.Warn("a replica that left its group cannot be removed, will try again",
				zap.Uint64("group", groupID), zap.Uint64("replica", replicaID), zap.Error(err))
			continue
		}
		removed++
	}
	return removed
}

// confirmRemovals returns the replicas that have permanently left their groups. Both an up-to-date read of the directory and the group
// itself must confirm the removal. The groups are queried in parallel.
func (r *reconciler) confirmRemovals(ctx context.Context, surplus map[uint64]uint64) map[uint64]uint64 {
	ctx, cancel := context.WithTimeout(ctx, r.host.Stretch(confirmTimeout))
	defer cancel()
	confirmed := map[uint64]uint64{}
	m, err := r.directoryMap(ctx, r.cluster.Maps.Version())
	if err != nil {
		r.log.Debug("the directory group cannot confirm that replicas left their groups", zap.Int("replicas", len(surplus)), zap.Error(err))
		return nil
	}
	var asking sync.WaitGroup
	var mu sync.Mutex
	slots := make(chan struct{}, confirmParallel)
	for groupID, replicaID := range surplus {
		asking.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			if err := r.confirmRemoval(ctx, m.Group(groupID), replicaID); err != nil {
				r.log.Debug("a replica cannot be removed yet, although the range map no longer places it on this node",
					zap.Uint64("group", groupID), zap.Uint64("replica", replicaID), zap.Error(err))
				return
			}
			mu.Lock()
			defer mu.Unlock()
			confirmed[groupID] = replicaID
		})
	}
	asking.Wait()
	return confirmed
}

// confirmRemoval returns nil if a replica has permanently left its group. The parameter record is the group's current directory entry.
func (r *reconciler) confirmRemoval(ctx context.Context, record *clusterv1.Group, replicaID uint64) error {
	if record == nil {
		return nil // the group was removed, and its id is never used again
	}
	if record.Replica(replicaID) != nil {
		return errors.New("the directory group still lists the replica")
	}
	var faults []error
	for _, other := range record.GetReplicas() {
		if other.GetNodeId() == r.cluster.ID() {
			continue
		}
		membership, err := r.askMembership(ctx, other.GetNodeId(), record.GetGroupId())
		if err != nil {
			faults = append(faults, err)
			continue
		}
		if membership.GetVoters()[other.GetReplicaId()] != other.GetNodeId() {
			// The node that was asked may have left the group too, so its view of the membership may be outdated.
			faults = append(faults, fmt.Errorf("node %s does not count itself among the voters", other.GetNodeId()))
			continue
		}
		if _, voter := membership.GetVoters()[replicaID]; voter || membership.GetLearners()[replicaID] != "" {
			return errors.New("the group still counts the replica among its members")
		}
		return nil
	}
	return fmt.Errorf("no member of the group could be queried: %w", errors.Join(faults...))
}

// directoryMap reads the current map, with at least the given version. It does not use the local directory replica if the map no
// longer places one on this node, because a replica that has left its group would never complete the read.
func (r *reconciler) directoryMap(ctx context.Context, version uint64) (*clusterv1.Map, error) {
	if r.cluster.Map().Group(clusterv1.DirectoryGroup).ReplicaOn(r.cluster.ID()) != nil {
		attempt, cancel := context.WithTimeout(ctx, r.host.Stretch(askTimeout))
		defer cancel()
		answer, err := r.options.Directory.RangeMap(attempt, &nodev1.RangeMapRequest{MinVersion: version, Forwarded: true})
		if err == nil {
			return r.checkedMap(answer)
		}
	}
	answer, err := forward(ctx, r.common, func(ctx context.Context, client nodev1.NodeServiceClient) (*nodev1.RangeMapResponse, error) {
		return client.RangeMap(ctx, &nodev1.RangeMapRequest{MinVersion: version, Forwarded: true})
	})
	if err != nil {
		return nil, err
	}
	return r.checkedMap(answer)
}

// checkedMap checks that a map belongs to this node's cluster, because a node of another cluster may have taken over the address.
func (r *reconciler) checkedMap(answer *nodev1.RangeMapResponse) (*clusterv1.Map, error) {
	if id := answer.GetMap().GetCluster().GetClusterId(); id != r.cluster.ClusterID() {
		return nil, fmt.Errorf("%w: the range map belongs to cluster %q", fault.ErrOtherCluster, id)
	}
	return clusterv1.NewMap(answer.GetMap())
}

func (r *reconciler) askMembership(ctx context.Context, nodeID string, groupID uint64) (*nodev1.Membership, error) {
	ctx, cancel := context.WithTimeout(ctx, r.host.Stretch(askTimeout))
	defer cancel()
	client, err := r.cluster.Peer(nodeID)
	if err != nil {
		return nil, err
	}
	answer, err := client.GroupMembership(ctx, &nodev1.GroupMembershipRequest{GroupId: groupID})
	return answer.GetMembership(), err
}
