package shardgroup_test

import (
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// A removed block disappears from queries, and its object is scheduled for deletion. An invalid removal is refused before it is
// replicated.
func TestRemoveBlocks(t *testing.T) {
	t.Parallel()
	node := openWith(t, func(*shardgroup.Options) {})
	whole := rangeMap(t, node).Cover(clusterv1.Keyspace_KEYSPACE_TENANT, 0, 0)[0].Ref
	block := testBlock(1, "anna", 3, 1)
	if _, err := node.Service().AddBlock(t.Context(), addRequest(t, rangeMap(t, node), block)); err != nil {
		t.Fatal(err)
	}
	good := func() *nodev1.RemoveBlocksRequest {
		return &nodev1.RemoveBlocksRequest{
			GroupId: dataGroup, Range: proto.CloneOf(whole),
			Blocks: &raftlogv1.RemoveBlocks{Tenant: "anna", Shard: 3, Blocks: []string{block.Id}},
		}
	}
	for name, spoil := range map[string]func(*nodev1.RemoveBlocksRequest){
		"none":      func(r *nodev1.RemoveBlocksRequest) { r.Blocks.Blocks = nil },
		"too many":  func(r *nodev1.RemoveBlocksRequest) { r.Blocks.Blocks = slices.Repeat(r.Blocks.Blocks, 1001) },
		"no range":  func(r *nodev1.RemoveBlocksRequest) { r.Range = nil },
		"no id":     func(r *nodev1.RemoveBlocksRequest) { r.Blocks.Blocks[0] = "x" },
		"segments":  func(r *nodev1.RemoveBlocksRequest) { r.Blocks.Tenant = "" },
		"directory": func(r *nodev1.RemoveBlocksRequest) { r.GroupId = clusterv1.DirectoryGroup },
	} {
		request := good()
		spoil(request)
		if _, err := node.Service().RemoveBlocks(t.Context(), request); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
	stale := good()
	stale.Range.Epoch++
	if _, err := node.Service().RemoveBlocks(t.Context(), stale); err == nil || status.Code(err) == codes.InvalidArgument {
		t.Errorf("a range of another epoch: %v", err)
	}
	for _, want := range [][]string{{block.Id}, nil} {
		answer, err := node.Service().RemoveBlocks(t.Context(), good())
		if err != nil || !slices.Equal(answer.GetOutcome().GetRemoved(), want) {
			t.Errorf("%v, %v, want %v removed", answer, err, want)
		}
	}
	list := retried(t, func() (*nodev1.ListTombstonesResponse, error) {
		return node.Service().ListTombstones(t.Context(), &nodev1.ListTombstonesRequest{GroupId: dataGroup})
	})
	if len(list.GetTombstones()) != 1 || !slices.Equal(list.GetTombstones()[0].GetTombstone().GetBlocks().GetBlocks(), []string{block.Id}) {
		t.Errorf("to be deleted: %v", list.GetTombstones())
	}
}

// In data format 1 the removal command is not proposed, because the cluster may have nodes of the first release, which would
// stop on it.
func TestRemovalsWaitForTheFormat(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		node, err := cl.open("a", nil)
		if err != nil {
			t.Fatal(err)
		}
		cl.foundWith(cl.inFirstFormat(node, 1))
		block := cl.add(node, 0, 1)[0]
		owner := addRequest(t, rangeMapSoon(t, node), block)
		remove := func() (*nodev1.RemoveBlocksResponse, error) {
			return node.Service().RemoveBlocks(t.Context(), &nodev1.RemoveBlocksRequest{
				GroupId: owner.GroupId, Range: owner.Range, Blocks: &raftlogv1.RemoveBlocks{Tenant: block.TenantName(), Shard: block.Shard, Blocks: []string{block.Id}},
			})
		}
		if _, err := remove(); status.Code(err) != codes.Unavailable {
			t.Errorf("in a cluster of format 1: %v", err)
		}
		wait.For(t, "the node to be registered with its build", func() bool {
			return cl.state().GetMap().GetNodes()[0].GetMaxFormat() == clusterv1.MaxFormat
		})
		cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: clusterv1.SecondFormat}}})
		if answer := retried(t, remove); len(answer.GetOutcome().GetRemoved()) != 1 {
			t.Errorf("after the upgrade: %v", answer)
		}
	})
}
