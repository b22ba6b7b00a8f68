package recovery

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// scripted is a connection to a router that gives the same response to every call, and keeps the last call.
type scripted struct {
	grpc.ClientConnInterface
	response, request proto.Message
	method            string
}

func (s *scripted) Invoke(_ context.Context, method string, request, response any, _ ...grpc.CallOption) error {
	s.method = method
	s.request = request.(proto.Message)
	proto.Merge(response.(proto.Message), s.response)
	return nil
}

func (s *scripted) index() *Index {
	return &Index{operator: operator{&Client{Timeout: time.Minute}, adminv1.NewAdminServiceClient(s)}}
}

func (s *scripted) wantCall(t *testing.T, method string, request proto.Message) {
	t.Helper()
	if s.method != method || !proto.Equal(s.request, request) {
		t.Errorf("the router got %s with %v, want %s with %v", s.method, s.request, method, request)
	}
}

// The cause goes into the removal's record. With another cause, a later rebuild would give up the block's profiles.
func TestRepairRemovesItsBlockAsADuplicate(t *testing.T) {
	for _, removed := range [][]string{{"one"}, nil} {
		router := &scripted{response: &adminv1.RemoveBlocksResponse{Outcome: &raftlogv1.RemovalOutcome{Removed: removed}}}
		if done, err := router.index().Remove(t.Context(), 3, rebuild.Ref{Tenant: "acme", ID: "one"}); done != (removed != nil) || err != nil {
			t.Errorf("the group has removed %q, and Remove returns %t and %v", removed, done, err)
		}
		router.wantCall(t, adminv1.AdminService_RemoveBlocks_FullMethodName, &adminv1.RemoveBlocksRequest{
			Blocks: &raftlogv1.RemoveBlocks{Tenant: "acme", Shard: 3, Blocks: []string{"one"}},
			Cause:  nodev1.RemovalCause_REMOVAL_CAUSE_DUPLICATE,
		})
	}
}

func TestCatchUpForgetsItsBlocks(t *testing.T) {
	for _, replaced := range []bool{true, false} {
		ids := []string{"one", "busy"}
		router := &scripted{response: &adminv1.RemoveBlocksResponse{Outcome: &raftlogv1.RemovalOutcome{Removed: ids[:1], Busy: ids[1:]}}}
		if removed, err := router.index().Forget(t.Context(), "acme", 3, ids, replaced); !slices.Equal(removed, ids[:1]) || err != nil {
			t.Errorf("Forget returns %q and %v", removed, err)
		}
		router.wantCall(t, adminv1.AdminService_ForgetBlocks_FullMethodName, &adminv1.RemoveBlocksRequest{
			Blocks: &raftlogv1.RemoveBlocks{Tenant: "acme", Shard: 3, Blocks: ids, Replaced: replaced},
		})
	}
}

// Tenant, shard and level determine the name of the object that a worker deletes.
func TestTombstonesNameTheLeftovers(t *testing.T) {
	for _, live := range []bool{false, true} {
		response := &adminv1.ImportTombstonesResponse{}
		if live {
			response.Outcomes = []raftlogv1.ImportOutcome{raftlogv1.ImportOutcome_IMPORT_OUTCOME_LIVE}
		}
		router := &scripted{response: response}
		ids := []string{"one", "two"}
		var report LeftoverReport
		for _, id := range ids {
			report.note(rebuild.Leftover{Tenant: "acme", Shard: 3, Level: 2, ID: id})
		}
		if err := report.addTombstones(t.Context(), router.index()); (err != nil) != live || (report.Tombstoned == 2) == live {
			t.Errorf("live is %t: %d objects got a tombstone: %v", live, report.Tombstoned, err)
		}
		want := &metastorev1.BlockTombstones{
			Name: "leftovers " + metastorev1.JobName(ids, "acme", 3, 2), Tenant: "acme", Shard: 3, CompactionLevel: 2, Blocks: ids,
		}
		router.wantCall(t, adminv1.AdminService_ImportTombstones_FullMethodName,
			&adminv1.ImportTombstonesRequest{Tombstones: []*metastorev1.Tombstones{{Blocks: want}}})
	}
}

// What a scan has read from the index is out of date once a restore has started or ended.
func TestScanNoticesARestore(t *testing.T) {
	cluster := func(id, backup string, state clusterv1.Restoration_State) *clusterv1.RangeMap {
		return &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{ClusterId: id, Restoration: &clusterv1.Restoration{BackupId: backup, State: state}}}
	}
	const loaded, done = clusterv1.Restoration_STATE_LOADED, clusterv1.Restoration_STATE_DONE
	before := cluster("a", "1", done)
	for _, now := range []*clusterv1.RangeMap{before, cluster("b", "1", done), cluster("a", "2", done), cluster("a", "1", loaded)} {
		router := &scripted{response: &adminv1.ClusterStateResponse{State: &nodev1.ClusterStateResponse{Map: now}}}
		if err := router.index().unchanged(before)(t.Context()); (err == nil) != (now == before) {
			t.Errorf("with %v: %v", now, err)
		}
	}
}
