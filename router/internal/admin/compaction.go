package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

// CompactionStatus returns the compaction backlog of each group, and the totals by level.
func (s *Service) CompactionStatus(ctx context.Context, request *adminv1.CompactionStatusRequest) (*adminv1.CompactionStatusResponse, error) {
	answers, err := askGroups(ctx, s, fanout.CompactionStatusCall, request.GetGroupIds(), request.GetLimit(),
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.CompactionStatusResponse, error) {
			return node.CompactionStatus(ctx, &nodev1.CompactionStatusRequest{
				GroupId: id, Limit: request.GetLimit(), FromLeader: true, MergingByTenant: request.GetMergingByTenant(),
				ObjectsByTenant: request.GetObjectsByTenant(),
			})
		})
	if err != nil {
		return nil, err
	}
	response, levels := &adminv1.CompactionStatusResponse{}, map[uint32]*nodev1.LevelBacklog{}
	response.Merging = &nodev1.MergeStatus{Counted: true}
	tenants := nodev1.TenantsMerging{}
	for _, a := range answers {
		response.Merging.AddGroup(a.answer.GetMerging())
		for _, tenant := range a.answer.GetMerging().GetTenants() {
			tenants.Add(tenant)
		}
		response.Groups = append(response.Groups, &adminv1.GroupCompaction{GroupId: a.group, Status: a.answer, Error: a.fault})
		for _, level := range a.answer.GetLevels() {
			sum := levels[level.GetLevel()]
			if sum == nil {
				sum = &nodev1.LevelBacklog{Level: level.GetLevel()}
				levels[level.GetLevel()] = sum
			}
			sum.JobsWaiting += level.GetJobsWaiting()
			sum.JobsInProgress += level.GetJobsInProgress()
			sum.BlocksQueued += level.GetBlocksQueued()
			sum.BlocksReturned += level.GetBlocksReturned()
			if at := level.GetOldest(); at != 0 && (sum.Oldest == 0 || at < sum.Oldest) {
				sum.Oldest = at
			}
		}
	}
	largest, truncated := tenants.Largest(int(cmp.Or(request.GetLimit(), 100)))
	response.Merging.Tenants = largest
	response.Merging.TenantsTruncated = response.Merging.TenantsTruncated || truncated
	for _, level := range slices.Sorted(maps.Keys(levels)) {
		response.Levels = append(response.Levels, levels[level])
	}
	return response, nil
}

// ListTombstones lists the objects that are waiting for deletion in each group.
func (s *Service) ListTombstones(ctx context.Context, request *adminv1.ListTombstonesRequest) (*adminv1.ListTombstonesResponse, error) {
	answers, err := askGroups(ctx, s, fanout.ListTombstonesCall, request.GetGroupIds(), request.GetLimit(),
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.ListTombstonesResponse, error) {
			return node.ListTombstones(ctx, &nodev1.ListTombstonesRequest{GroupId: id, Limit: request.GetLimit(), From: request.GetFrom()})
		})
	if err != nil {
		return nil, err
	}
	response := &adminv1.ListTombstonesResponse{}
	for _, a := range answers {
		response.Groups = append(response.Groups, &adminv1.GroupTombstones{GroupId: a.group, List: a.answer, Error: a.fault})
	}
	return response, nil
}

// TransferStatus lists, for each group, the transfers that wait in the outboxes of its streams, and their destination groups.
func (s *Service) TransferStatus(ctx context.Context, request *adminv1.TransferStatusRequest) (*adminv1.TransferStatusResponse, error) {
	answers, err := askGroups(ctx, s, fanout.WaitingCall, request.GetGroupIds(), request.GetLimit(),
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.TransferStatusResponse, error) {
			return node.TransferStatus(ctx, &nodev1.TransferStatusRequest{GroupId: id, Limit: request.GetLimit(), FromLeader: true})
		})
	if err != nil {
		return nil, err
	}
	m, err := s.fanout.Source.Await(ctx)
	if err != nil {
		return nil, nodeclient.AsStatus(err).Err()
	}
	now, err := s.fanout.Now(ctx, s.options.LongBudget/2)
	if err != nil {
		now = time.Now() // the router's clock is good enough, because this timestamp is only displayed
	}
	response := &adminv1.TransferStatusResponse{Now: now.UnixNano()}
	for _, a := range answers {
		group := &adminv1.GroupTransfers{GroupId: a.group, Status: a.answer, Error: a.fault}
		for _, waiting := range a.answer.GetOutboxes() {
			keyspace, point := clusterv1.BlockPoint(waiting.GetTenant(), waiting.GetStream())
			group.Destinations = append(group.Destinations, m.Lookup(keyspace, point).GetGroupId())
		}
		response.Groups = append(response.Groups, group)
	}
	return response, nil
}

// PlanRetention returns what the next retention sweeps would remove in each group.
func (s *Service) PlanRetention(ctx context.Context, request *adminv1.PlanRetentionRequest) (*adminv1.PlanRetentionResponse, error) {
	answers, err := askGroups(ctx, s, fanout.PlanRetentionCall, request.GetGroupIds(), request.GetLimit(),
		func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.PlanRetentionResponse, error) {
			return node.PlanRetention(ctx, &nodev1.PlanRetentionRequest{
				GroupId: id, Limit: request.GetLimit(), ByTenant: request.GetByTenant(), Tenant: request.GetTenant(),
				PlanId: request.GetPlanId(), Overrides: request.GetOverrides(),
			})
		})
	if err != nil {
		return nil, err
	}
	response := &adminv1.PlanRetentionResponse{}
	for _, a := range answers {
		response.Groups = append(response.Groups, &adminv1.GroupRetention{GroupId: a.group, Plan: a.answer, Error: a.fault})
	}
	return response, nil
}

// ControlCompaction retries or cancels a job, or pauses or resumes compaction in groups. Groups succeed or fail independently, and a
// group that failed is listed with its error. Retrying is safe.
func (s *Service) ControlCompaction(ctx context.Context, request *adminv1.ControlCompactionRequest) (*adminv1.ControlCompactionResponse, error) {
	control := func(ctx context.Context, node nodev1.NodeServiceClient, id uint64) (*nodev1.ControlCompactionResponse, error) {
		return node.ControlCompaction(ctx, &nodev1.ControlCompactionRequest{GroupId: id, Action: request.GetAction(), Job: request.GetJob()})
	}
	switch request.GetAction() {
	case nodev1.ControlCompactionRequest_ACTION_RETRY_JOB, nodev1.ControlCompactionRequest_ACTION_CANCEL_JOB:
		if len(request.GetGroupIds()) > 0 {
			return nil, status.Error(codes.InvalidArgument, "the job's name determines its group: omit the group ids")
		}
		return s.controlJob(ctx, request.GetJob(), control)
	case nodev1.ControlCompactionRequest_ACTION_RETRY_ALL:
		if err := s.needsFormat(ctx, clusterv1.FeatureRetryAll, fanout.ControlCall, "retrying all failed work"); err != nil {
			return nil, err
		}
		return s.controlGroups(ctx, request.GetGroupIds(), control)
	case nodev1.ControlCompactionRequest_ACTION_PAUSE, nodev1.ControlCompactionRequest_ACTION_RESUME:
		if request.GetJob() != "" {
			return nil, status.Error(codes.InvalidArgument, "only groups can be paused and resumed: omit the job")
		}
	default:
		return nil, status.Errorf(codes.InvalidArgument, "unknown action %v", request.GetAction())
	}
	pause := request.GetAction() == nodev1.ControlCompactionRequest_ACTION_PAUSE
	if len(request.GetGroupIds()) == 0 {
		return s.controlCluster(ctx, pause, control)
	}
	if !pause {
		switch may, err := s.mapSays(ctx, fanout.ControlCall, func(c *clusterv1.Cluster) bool { return !c.GetRestoration().Open() }); {
		case err != nil:
			return nil, err
		case !may:
			return nil, errRestoring
		}
	}
	return s.controlGroups(ctx, request.GetGroupIds(), control)
}

func (s *Service) controlGroups(
	ctx context.Context, ids []uint64, control groupCall[*nodev1.ControlCompactionResponse],
) (*adminv1.ControlCompactionResponse, error) {
	answers, err := askGroups(ctx, s, fanout.ControlCall, ids, 0, control)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ControlCompactionResponse{}
	for _, a := range answers {
		response.Groups = append(response.Groups, &adminv1.GroupControl{GroupId: a.group, Changed: a.answer.GetChanged(), Error: a.fault})
	}
	return response, nil
}

// controlJob sends the request to the group that owns the job's tenant and shard. The call is routed in the same way as a write.
func (s *Service) controlJob(
	ctx context.Context, job string, control groupCall[*nodev1.ControlCompactionResponse],
) (*adminv1.ControlCompactionResponse, error) {
	tenant, shard, _, err := metastorev1.ParseJobName(job)
	if err == nil && !utf8.ValidString(job) {
		err = fmt.Errorf("job name %.128q: not UTF-8", job)
	}
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	response := &adminv1.ControlCompactionResponse{}
	err = s.fanout.Run(ctx, fanout.ControlCall, s.options.Budget, []fanout.Span{fanout.PointSpan(tenant, shard)},
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			answer, err := control(ctx, node, p.Group)
			if err == nil {
				response.Groups = []*adminv1.GroupControl{{GroupId: p.Group, Changed: answer.GetChanged()}}
			}
			return nil, err
		})
	if status.Code(err) == codes.InvalidArgument {
		// A job that only deletes objects may be in a group that has the tenant's tombstones, but not its range.
		all, _ := s.controlGroups(ctx, nil, control)
		for _, group := range all.GetGroups() {
			if group.GetError() == "" {
				return &adminv1.ControlCompactionResponse{Groups: []*adminv1.GroupControl{group}}, nil
			}
		}
	}
	if err != nil {
		return nil, err
	}
	return response, nil
}
