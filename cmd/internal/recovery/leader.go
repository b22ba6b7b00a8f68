package recovery

import (
	"context"

	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/refusal"
	"github.com/skerrydb/skerry/internal/retry"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// directory sends requests to the leader of a new cluster's directory. It uses the node API, so the caller needs only the role "node".
type directory struct {
	*restoration
	clusterID string
	founders  map[string]nodev1.NodeServiceClient
}

// operate sends a request to the directory's leader, and retries it during leader changes.
func (d directory) operate(ctx context.Context, request *nodev1.OperateRequest) error {
	request.Actor = d.Actor
	return retry.Transient(ctx, d.founding.WaitTimeout, func() (err error) {
		for _, founder := range d.founders {
			err = d.operateAt(ctx, founder, request)
			if leader := refusal.RouteDetail(status.Convert(err)).GetLeaderNodeId(); leader != "" {
				err = d.operateAtLeader(ctx, founder, leader, request)
			}
			if err == nil {
				break
			}
		}
		return err
	})
}

func (d directory) operateAt(ctx context.Context, node nodev1.NodeServiceClient, request *nodev1.OperateRequest) error {
	ctx, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()
	_, err := node.Operate(ctx, request)
	return err
}

// operateAtLeader sends a request to the given leader. The leader need not be one of the initial nodes, because other nodes can
// join while a backup is loaded.
func (d directory) operateAtLeader(ctx context.Context, founder nodev1.NodeServiceClient, leader string, request *nodev1.OperateRequest) error {
	if known := d.founders[leader]; known != nil {
		return d.operateAt(ctx, known, request)
	}
	limited, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()
	hello, err := founder.Hello(limited, &nodev1.HelloRequest{})
	if err != nil {
		return err
	}
	for _, node := range hello.GetNodes() {
		if node.GetNodeId() != leader {
			continue
		}
		conn, err := d.Dial(node.GetApiAddress())
		if err != nil {
			return err
		}
		defer conn.Close()
		return d.operateAt(ctx, nodev1.NamedClient(conn, nodev1.Names{ClusterID: d.clusterID, NodeID: leader}, true), request)
	}
	return d.operateAt(ctx, founder, request)
}
