package scaleout

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// leaderConn sends queries to the node that it is connected to. It sends all other calls to the presumed leader, which is the node
// that last accepted one of them. Pyroscope's own metastore needs this, because only its leader accepts adds and calls from workers.
type leaderConn struct {
	grpc.ClientConnInterface
	all []grpc.ClientConnInterface
	// leader is shared by all connections. The current leader is all[leader % len(all)].
	leader *atomic.Int64
}

func followingLeader(conns []grpc.ClientConnInterface) []grpc.ClientConnInterface {
	var following []grpc.ClientConnInterface
	leader := new(atomic.Int64)
	for _, conn := range conns {
		following = append(following, leaderConn{conn, conns, leader})
	}
	return following
}

// Invoke makes a call, and tries each node at most once.
func (c leaderConn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) (err error) {
	if method == metastorev1.MetadataQueryService_QueryMetadata_FullMethodName {
		return c.ClientConnInterface.Invoke(ctx, method, request, response, options...)
	}
	for range c.all {
		at := c.leader.Load()
		err = c.all[at%int64(len(c.all))].Invoke(ctx, method, request, response, options...)
		if status.Code(err) != codes.Unavailable {
			return err
		}
		c.leader.CompareAndSwap(at, at+1)
	}
	return err
}
