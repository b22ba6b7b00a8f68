// Package localnode opens data directories for package recovery. It is a package of its own, so that commands which
// only call a cluster are compiled and tested without Raft and Pebble.
package localnode

import (
	"context"
	"errors"
	"fmt"
	"time"
	"uuid"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/disk"
	"github.com/skerrydb/skerry/storage/kv"
)

// Founder is the recovery.Founder whose node listens at RaftAddress.
type Founder struct{ RaftAddress string }

func (f Founder) FirstMap(groups, streamGroups int) (*clusterv1.RangeMap, error) {
	self := &clusterv1.Node{
		NodeId: uuid.New().String(), RaftAddress: f.RaftAddress, MinFormat: clusterv1.MinFormat, MaxFormat: clusterv1.MaxFormat,
	}
	return shardgroup.NewFounding(shardgroup.FoundingLayout{
		ClusterID: uuid.New().String(), Nodes: []*clusterv1.Node{self},
		Groups: groups, StreamGroups: streamGroups, CreatedAt: time.Now().UnixNano(),
	})
}

func (f Founder) Start(ctx context.Context, dir string, first *clusterv1.RangeMap) (recovery.SoleNode, error) {
	return shardgroup.Open(ctx, shardgroup.Options{
		DataDir: dir, RaftAddress: f.RaftAddress, Founding: first, NodeID: first.GetNodes()[0].GetNodeId(),
		RetentionInterval: -1, Disk: disk.Options{Interval: 200 * time.Millisecond, StallAfter: time.Minute},
	}, zap.NewNop(), prometheus.NewRegistry())
}

// OpenStopped opens the data directory of a stopped node for a backup.
func OpenStopped(dir string) (recovery.StoppedNode, error) {
	node, err := shardgroup.OpenStopped(dir)
	if errors.Is(err, kv.ErrInUse) {
		return nil, fmt.Errorf("the node of %s is running: stop it first, "+
			"or leave -data-dir out to save the running cluster", dir)
	}
	if err != nil {
		return nil, fmt.Errorf("no backup was made: %w", err)
	}
	return stopped{node, dir}, nil
}

// stopped serves the RPCs of a backup from a data directory.
type stopped struct {
	*shardgroup.StoppedNode
	dir string
}

func (s stopped) Pin(ctx context.Context, r *nodev1.PinRequest, _ ...grpc.CallOption) (*nodev1.PinResponse, error) {
	return s.StoppedNode.Pin(ctx, r)
}

func (s stopped) ReadTable(
	ctx context.Context, r *nodev1.ReadTableRequest, _ ...grpc.CallOption,
) (*nodev1.ReadTableResponse, error) {
	return s.StoppedNode.ReadTable(ctx, r)
}

func (stopped) RestoreGroup(
	context.Context, *nodev1.RestoreGroupRequest, ...grpc.CallOption,
) (*nodev1.RestoreGroupResponse, error) {
	return nil, errors.ErrUnsupported
}

func (s stopped) LastEntries() (map[uint64]uint64, error) {
	logs, err := shardgroup.CheckLog(s.dir)
	last := map[uint64]uint64{}
	for _, log := range logs {
		last[log.GroupID] = max(last[log.GroupID], log.Last)
	}
	return last, err
}
