package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/bytesize"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// GetActivity asks all nodes for their counters.
func (s *Service) GetActivity(ctx context.Context, request *nodev1.ActivityRequest) (*adminv1.GetActivityResponse, error) {
	m, err := s.currentMap(ctx, "GetActivity")
	if err != nil {
		return nil, err
	}
	listed := int(request.GetTenants())
	if listed > 0 { // A tenant may be heavy in all, and yet not among the very heaviest of each node.
		request = proto.CloneOf(request)
		request.Tenants = nodev1.TenantLoadsMax
	}
	answers := everyNode(ctx, s, presentNodes(m), "GetActivity", sending(nodev1.NodeServiceClient.Activity, request))
	response := &adminv1.GetActivityResponse{Workers: s.options.Workers(), CallFailures: s.options.CallFailures(), Groups: uint32(len(m.Proto().GetGroups()))}
	for _, a := range answers {
		s.applyAnswerLimit(a.answer.GetTenantSettings())
		response.Nodes = append(response.Nodes, &adminv1.NodeActivity{NodeId: a.node, Activity: a.answer, Error: a.fault})
	}
	if listed > 0 {
		response.Tenants = heaviestTenants(response.Nodes, m.Proto(), listed)
	}
	return response, nil
}

// applyAnswerLimit lowers a tenant's limit on responses to that of this router, which the nodes do not know.
func (s *Service) applyAnswerLimit(tenant *nodev1.TenantSettings) {
	limit := int64(s.options.MaxAnswerBytes)
	for _, setting := range tenant.GetSettings() {
		if setting.Name == "skerry_max_answer_bytes" && setting.Number >= float64(limit) {
			setting.Value, setting.Number = bytesize.Format(limit), float64(limit)
			setting.Source = "-grpc.max-answer-bytes (of this router or node; each has its own)"
		}
	}
}

// heaviestTenants takes the tenants out of the nodes' responses, and returns their sums.
func heaviestTenants(nodes []*adminv1.NodeActivity, m *clusterv1.RangeMap, listed int) *nodev1.TenantLoads {
	var parts []*nodev1.TenantLoads
	for _, node := range nodes {
		if loads := node.GetActivity().GetTenants(); loads != nil {
			parts = append(parts, loads)
			node.Activity.Tenants = nil
		}
	}
	sums := nodev1.SumTenantLoads(nodev1.TenantLoadsMax, parts...)
	// A name that was only mistyped in a query is no tenant. A flood of such queries is load all the same.
	sums.Tenants = slices.DeleteFunc(sums.Tenants, func(t *nodev1.TenantLoad) bool {
		return t.Blocks+t.QueryBytes+t.Refused == 0 && t.CostSeconds < 1
	})
	sums = nodev1.SumTenantLoads(listed, sums)
	for _, t := range sums.Tenants {
		t.GroupIds, t.Isolated = m.GroupsOf(t.Tenant)
	}
	return sums
}

// ListTenantSizes forwards the request to the group that the request names.
func (s *Service) ListTenantSizes(ctx context.Context, request *nodev1.TenantSizesRequest) (*nodev1.TenantSizesResponse, error) {
	answers, err := askGroups(ctx, s, fanout.TenantSizesCall, []uint64{request.GetGroupId()}, 0,
		func(ctx context.Context, node nodev1.NodeServiceClient, _ uint64) (*nodev1.TenantSizesResponse, error) {
			return node.TenantSizes(ctx, request)
		})
	if err != nil {
		return nil, err
	}
	if answers[0].fault != "" {
		group := fmt.Sprintf("group %d: ", request.GetGroupId())
		return nil, status.Error(codes.Unavailable, group+strings.TrimPrefix(answers[0].fault, group))
	}
	return answers[0].answer, nil
}

// DirectoryLeader returns the id of the node that leads the directory, or "" if that is not known.
func (s *Service) DirectoryLeader(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout/2)
	defer cancel()
	response, _ := s.ClusterState(ctx, &adminv1.ClusterStateRequest{}) // on an error the result is "", which the caller handles
	return response.GetState().GetLeaderNodeId()
}
