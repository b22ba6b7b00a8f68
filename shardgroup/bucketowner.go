package shardgroup

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
)

// takenOver reports whether the node may take the dead letters in its bucket, and write placement rules there.
func (n *Node) takenOver() bool {
	cluster, _ := n.cluster.Watch()
	return cluster != nil && cluster.TakenOver() && n.bucketGuard.Load().Allows()
}

// leavesBucket reports whether the bucket's dead letters are another metastore's, or another cluster's.
func (n *Node) leavesBucket() bool {
	cluster, _ := n.cluster.Watch()
	return cluster == nil || !cluster.TakenOver() || n.bucketGuard.Load().Report().GetOwner() != ""
}

// checkBucketOwner refuses an operator's change to the dead letters of another cluster.
func (n *Node) checkBucketOwner() error {
	if other := n.bucketGuard.Load().Report().GetOwner(); other != "" {
		return status.Errorf(codes.FailedPrecondition, "cluster %s owns the bucket and its dead letters: ask that cluster, or see skerry doctor", other)
	}
	return nil
}

// ownBucket completes an operator's takeover, which the directory has accepted, by writing the owner record.
func (n *Node) ownBucket(ctx context.Context, request *nodev1.OperateRequest, response *nodev1.OperateResponse) (*nodev1.OperateResponse, error) {
	guard := n.bucketGuard.Load()
	if guard == nil {
		response.Steps = append(response.Steps, "no owner record is written, because node "+n.ID()+", which leads the directory, has no bucket settings")
		return response, nil
	}
	step, err := guard.TakeOver(ctx, request.GetActor(), request.GetReason(), request.GetDryRun())
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition,
			"node %s cannot make this cluster the bucket's owner in %s: %v; run skerry check bucket with its settings, then repeat the command",
			n.ID(), owner.RecordName, err)
	}
	if step != "" {
		response.Steps = append(response.Steps, step)
		response.Changed = !request.GetDryRun()
	}
	return response, nil
}
