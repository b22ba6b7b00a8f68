package admin

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// GetActivity asks all nodes for their counters.
func (s *Service) GetActivity(ctx context.Context, request *nodev1.ActivityRequest) (*adminv1.GetActivityResponse, error) {
	m, err := s.currentMap(ctx, "GetActivity")
	if err != nil {
		return nil, err
	}
	answers := everyNode(ctx, s, presentNodes(m), "GetActivity", func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.ActivityResponse, error) {
		return node.Activity(ctx, request)
	})
	response := &adminv1.GetActivityResponse{Workers: s.options.Workers(), CallFailures: s.options.CallFailures(), Groups: uint32(len(m.Proto().GetGroups()))}
	for _, a := range answers {
		response.Nodes = append(response.Nodes, &adminv1.NodeActivity{NodeId: a.node, Activity: a.answer, Error: a.fault})
	}
	return response, nil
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
