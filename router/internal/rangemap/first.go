package rangemap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

var (
	errTwoClusters = errors.New("the -join addresses belong to two different clusters")
	errOwnNode     = errors.New("the range map is from a cluster that the node in this process has not joined")
)

// take adopts a map that a node has sent. The first map permanently decides which cluster the router serves. Before adopting that map,
// take therefore checks its cluster by the same rules that a new node applies before it joins a cluster.
func (s *Source) take(ctx context.Context, m *clusterv1.RangeMap) error {
	if s.cluster == "" && s.Map() == nil {
		err := s.checkFirstCluster(ctx, m.GetCluster().GetClusterId())
		if errors.Is(err, errTwoClusters) {
			s.conflict.Store(&err)
		}
		if err != nil {
			return err
		}
	}
	return s.adopt(m)
}

// checkFirstCluster returns an error unless the router may serve the given cluster. If this process runs a node, the cluster must be
// that node's cluster. Otherwise no seed may belong to another cluster. Unresponsive seeds and seeds of superseded clusters are
// ignored.
func (s *Source) checkFirstCluster(ctx context.Context, id string) error {
	if own := s.ownNode(); own != nil {
		hello := s.greet(ctx, []nodev1.NodeServiceClient{own})[0]
		if hello != nil && hello.GetClusterId() != id {
			return errOwnNode
		}
		return ctx.Err()
	}
	responses := s.greet(ctx, s.seeds())
	superseded := func(cluster string) bool {
		return slices.ContainsFunc(responses, func(hello *nodev1.HelloResponse) bool { return slices.Contains(hello.GetPredecessors(), cluster) })
	}
	if superseded(id) {
		return fmt.Errorf("cluster %.64q has been superseded by another cluster that responds at the -join addresses", id)
	}
	for _, hello := range responses {
		if other := hello.GetClusterId(); other != "" && other != id && !superseded(other) {
			return fmt.Errorf("%w, %.64q and %.64q (node %.256q): list only nodes of one cluster in -join",
				errTwoClusters, id, other, hello.GetNode().GetApiAddress())
		}
	}
	return ctx.Err()
}

// ownNode returns the client of the node in the router's process, or nil.
func (s *Source) ownNode() nodev1.NodeServiceClient {
	nodes, ok := s.nodes.(nodeclient.WithOwn)
	if !ok {
		return nil
	}
	_, own := nodes.Own()
	return own
}

// greet calls Hello on all clients at once. The response is nil for a node that does not answer in time.
func (s *Source) greet(ctx context.Context, clients []nodev1.NodeServiceClient) []*nodev1.HelloResponse {
	responses := make([]*nodev1.HelloResponse, len(clients))
	var calls sync.WaitGroup
	for i, client := range clients {
		calls.Go(func() {
			defer func() {
				if r := recover(); r != nil {
					s.background.Panicked("panic while asking a node for its cluster", r)
				}
			}()
			responses[i], _ = hello(ctx, client) // an unresponsive node is ignored
		})
	}
	calls.Wait()
	return responses
}
