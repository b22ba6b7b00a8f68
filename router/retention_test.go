package router

import (
	"context"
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

// ApproveRetention echoes the requested approval.
func (n *fakeNode) ApproveRetention(ctx context.Context, in *nodev1.ApproveRetentionRequest) (*nodev1.ApproveRetentionResponse, error) {
	if err := n.check(ctx, "ApproveRetention", in.GetGroupId(), in); err != nil {
		return nil, err
	}
	return &nodev1.ApproveRetentionResponse{Approved: []*nodev1.RetentionQuestion{{GroupId: in.GetGroupId(), Period: in.GetApproval().GetPeriod()}}}, nil
}

// An approval goes to all groups that own ranges, once the data format supports approvals.
func TestApproveRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 3)
		c.truth.Proto().Cluster.ActiveVersion = clusterv1.FirstFormat
		s := c.start(t, Options{}).admin
		request := &adminv1.ApproveRetentionRequest{Approval: &raftlogv1.RetentionApproval{Period: 5, Until: 7, Tenant: "acme"}, DryRun: true}
		_, err := s.ApproveRetention(t.Context(), request)
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "skerry upgrade finalize") || len(c.calls("ApproveRetention")) > 0 {
			t.Errorf("in a cluster of the first format: %v", err)
		}
		c.activate(t, clusterv1.MaxFormat)
		answer, err := s.ApproveRetention(t.Context(), request)
		if err != nil || len(answer.GetGroups()) != 4 || answer.GetGroups()[0].GetOutcome().GetApproved()[0].GetPeriod() != 5 {
			t.Fatalf("%v, %v", answer, err)
		}
		for _, call := range c.calls("ApproveRetention") {
			if in := call.request.(*nodev1.ApproveRetentionRequest); !proto.Equal(in.GetApproval(), request.Approval) || !in.GetDryRun() {
				t.Errorf("a node was told %v", in)
			}
		}
		for _, bad := range []*raftlogv1.RetentionApproval{nil, {Period: 5}, {Until: 7}, {Period: 5, Until: 7, Tenant: "\xff"}} {
			if _, err := s.ApproveRetention(t.Context(), &adminv1.ApproveRetentionRequest{Approval: bad}); status.Code(err) != codes.InvalidArgument {
				t.Errorf("%v: %v", bad, err)
			}
		}
	})
}

// UndoRetention echoes the request.
func (n *fakeNode) UndoRetention(ctx context.Context, in *nodev1.UndoRetentionRequest) (*nodev1.UndoRetentionResponse, error) {
	if err := n.check(ctx, "UndoRetention", in.GetGroupId(), in); err != nil {
		return nil, err
	}
	return &nodev1.UndoRetentionResponse{Outcome: &raftlogv1.RetentionUndone{IndexShards: uint64(in.GetSince())}}, nil
}

func TestUndoRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 3)
		c.truth.Proto().Cluster.ActiveVersion = clusterv1.FirstFormat
		s := c.start(t, Options{}).admin
		_, err := s.UndoRetention(t.Context(), &adminv1.UndoRetentionRequest{Since: 7})
		if status.Code(err) != codes.FailedPrecondition || len(c.calls("UndoRetention")) > 0 {
			t.Errorf("in a cluster of the first format: %v", err)
		}
		c.activate(t, clusterv1.MaxFormat)
		answer, err := s.UndoRetention(t.Context(), &adminv1.UndoRetentionRequest{Since: 7, GroupIds: []uint64{2, 3}})
		if err != nil || len(answer.GetGroups()) != 2 || answer.GetGroups()[1].GetOutcome().GetIndexShards() != 7 {
			t.Errorf("%v, %v", answer, err)
		}
		if _, err := s.UndoRetention(t.Context(), &adminv1.UndoRetentionRequest{}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("without a moment: %v", err)
		}
	})
}
