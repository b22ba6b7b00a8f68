package router

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// RemoveBlocks echoes the requested blocks.
func (n *fakeNode) RemoveBlocks(ctx context.Context, in *nodev1.RemoveBlocksRequest) (*nodev1.RemoveBlocksResponse, error) {
	if err := n.check(ctx, "RemoveBlocks", in.GetGroupId(), in, in.GetRange()); err != nil {
		return nil, err
	}
	return &nodev1.RemoveBlocksResponse{Outcome: &raftlogv1.RemovalOutcome{Removed: in.GetBlocks().GetBlocks()}}, nil
}

// Removals go to the group that owns the blocks, once the data format supports them. A stale map must not cause a refusal.
func TestRemoveBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 3)
		c.truth.Proto().Cluster.ActiveVersion = clusterv1.FirstFormat
		s := c.start(t, Options{}).admin
		request := &adminv1.RemoveBlocksRequest{Blocks: &raftlogv1.RemoveBlocks{Tenant: "acme", Shard: 3, Blocks: []string{importedBlock(1).Id, importedBlock(2).Id}}}
		_, err := s.RemoveBlocks(t.Context(), request)
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "skerry upgrade finalize") || len(c.calls("RemoveBlocks")) > 0 {
			t.Errorf("in a cluster of the first format: %v", err)
		}
		c.activate(t, clusterv1.SecondFormat)
		answer, err := s.RemoveBlocks(t.Context(), request)
		if err != nil || !slices.Equal(answer.GetOutcome().GetRemoved(), request.Blocks.Blocks) {
			t.Errorf("%v, %v", answer, err)
		}
		for name, spoil := range map[string]func(*raftlogv1.RemoveBlocks){
			"none":     func(r *raftlogv1.RemoveBlocks) { r.Blocks = nil },
			"too many": func(r *raftlogv1.RemoveBlocks) { r.Blocks = slices.Repeat(r.Blocks, 501) },
			"no id":    func(r *raftlogv1.RemoveBlocks) { r.Blocks = []string{"x"} },
			"no text":  func(r *raftlogv1.RemoveBlocks) { r.Tenant = "\xff" },
		} {
			bad := &adminv1.RemoveBlocksRequest{Blocks: proto.CloneOf(request.Blocks)}
			spoil(bad.Blocks)
			if _, err := s.RemoveBlocks(t.Context(), bad); status.Code(err) != codes.InvalidArgument {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// activate raises the data format. Routers do not see the change until they refresh their map.
func (c *fakeCluster) activate(t *testing.T, format uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := proto.CloneOf(c.truth.Proto())
	next.Cluster.MapVersion++
	next.Cluster.ActiveVersion = format
	c.truth = newMap(t, next)
}
