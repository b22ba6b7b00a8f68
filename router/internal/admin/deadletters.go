package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// GetDLQStatus returns the dead-letter status of every node. An unreachable node is listed with its error.
func (s *Service) GetDLQStatus(ctx context.Context, _ *adminv1.GetDLQStatusRequest) (*adminv1.GetDLQStatusResponse, error) {
	m, err := s.currentMap(ctx, "GetDLQStatus")
	if err != nil {
		return nil, err
	}
	response := &adminv1.GetDLQStatusResponse{}
	call := sending(nodev1.NodeServiceClient.GetDLQStatus, &nodev1.GetDLQStatusRequest{})
	for _, a := range everyNode(ctx, s, presentNodes(m), "GetDLQStatus", call) {
		response.Nodes = append(response.Nodes, &adminv1.NodeDLQ{NodeId: a.node, Status: a.answer, Error: a.fault})
	}
	return response, nil
}

// ListDLQ lists the dead letters in the object store, through any node that has access to it.
func (s *Service) ListDLQ(ctx context.Context, request *adminv1.ListDLQRequest) (*adminv1.ListDLQResponse, error) {
	answer, err := someNode(ctx, s, "ListDLQ", sending(nodev1.NodeServiceClient.ListDLQ, request.GetList()))
	return &adminv1.ListDLQResponse{List: answer}, err
}

// GetDLQEntry returns one dead letter.
func (s *Service) GetDLQEntry(ctx context.Context, request *adminv1.GetDLQEntryRequest) (*adminv1.GetDLQEntryResponse, error) {
	call := sending(nodev1.NodeServiceClient.GetDLQEntry, &nodev1.GetDLQEntryRequest{Key: request.GetKey()})
	answer, err := someNode(ctx, s, "GetDLQEntry", call)
	return &adminv1.GetDLQEntryResponse{Entry: answer}, err
}

// RetryDLQ moves rejected dead letters back to the dead-letter queue. After the last page of entries, it asks all nodes to process the
// queue. The call is refused until the cluster has taken over its bucket. Before the takeover, another metastore owns the queue, and
// that metastore deletes any entry that it cannot read.
func (s *Service) RetryDLQ(ctx context.Context, request *adminv1.RetryDLQRequest) (*adminv1.RetryDLQResponse, error) {
	if err := s.takenOver(ctx); err != nil {
		return nil, err
	}
	retry, response := request.GetRetry(), &adminv1.RetryDLQResponse{Outcome: &nodev1.RetryDLQResponse{}}
	if retry.GetAll() || len(retry.GetKeys()) > 0 {
		answer, err := someNode(ctx, s, "RetryDLQ", sending(nodev1.NodeServiceClient.RetryDLQ, retry))
		if err != nil {
			return nil, err
		}
		response.Outcome = answer
	}
	if retry.GetDryRun() || response.GetOutcome().GetNext() != "" {
		return response, nil
	}
	m, err := s.currentMap(ctx, "RetryDLQ")
	if err != nil {
		return nil, err
	}
	call := sending(nodev1.NodeServiceClient.SweepDLQ, &nodev1.SweepDLQRequest{})
	for _, a := range everyNode(ctx, s, presentNodes(m), "SweepDLQ", call) {
		if a.fault != "" {
			response.SilentNodes = append(response.SilentNodes, a.node+": "+a.fault)
			continue
		}
		response.Nodes++
		response.Groups += a.answer.GetGroups()
	}
	return response, nil
}

// takenOver returns an error unless the cluster has taken over its bucket. Before refusing, it refreshes the map, which may be
// slightly out of date.
func (s *Service) takenOver(ctx context.Context) error {
	m, err := s.currentMap(ctx, "RetryDLQ")
	if err == nil && !m.Proto().GetCluster().TakenOver() {
		limited, cancel := context.WithTimeout(ctx, s.options.Budget)
		defer cancel()
		if err = s.fanout.Source.Refresh(limited); err != nil {
			return s.fanout.Ended(ctx, limited, "RetryDLQ", err)
		}
		m = s.fanout.Source.Map()
	}
	if err == nil && !m.Proto().GetCluster().TakenOver() {
		err = status.Error(codes.FailedPrecondition,
			"this cluster has not taken over its bucket, so dead letters are left to another metastore until a client adds a block to this cluster; "+
				"once the other metastore is stopped for good, run: skerry dlq take-over")
	}
	return err
}

// PurgeDLQ deletes rejected dead letters.
func (s *Service) PurgeDLQ(ctx context.Context, request *adminv1.PurgeDLQRequest) (*adminv1.PurgeDLQResponse, error) {
	answer, err := someNode(ctx, s, "PurgeDLQ", sending(nodev1.NodeServiceClient.PurgeDLQ, request.GetPurge()))
	return &adminv1.PurgeDLQResponse{Outcome: answer}, err
}
