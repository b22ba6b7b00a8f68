package shardgroup

import (
	"context"
	"runtime"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// maxLoadSamples limits the number of load samples that a caller of Activity can ask for.
	maxLoadSamples = 4096
	// shardsPerSizes is roughly the number of index shards that one TenantSizes call reads, which takes tens of milliseconds.
	shardsPerSizes = 4096
)

// Activity returns the node's counters. It asks no other node, so it also works without a quorum.
func (s service) Activity(_ context.Context, request *nodev1.ActivityRequest) (*nodev1.ActivityResponse, error) {
	n := s.node
	response := &nodev1.ActivityResponse{
		ProcessId: n.processID, CpuSeconds: load.CPUSeconds(), Cpus: uint32(runtime.GOMAXPROCS(0)),
		Adds: n.brake.Latencies(load.Add), Queries: n.brake.Latencies(load.Query),
		CompactionLag: int64(s.SegmentLag()), DeadLetters: s.PendingDeadLetters(), JobFailures: s.JobFailures(),
	}
	if samples := min(request.GetLoadSamples(), maxLoadSamples); samples > 0 {
		response.Load = n.meter.Samples(time.Now(), int(samples))
	}
	if listed := request.GetTenants(); listed > 0 {
		response.Tenants = n.meter.Tenants.Heaviest(time.Now(), int(listed))
	}
	if tenant := request.GetTenant(); tenant != "" {
		response.Tenants, response.TenantSettings = n.meter.Tenants.Of(time.Now(), tenant), s.tenantSettings(tenant)
	}
	if n.options.Workers != nil {
		response.Workers = n.options.Workers()
	}
	if n.options.DescribeProcess != nil {
		n.options.DescribeProcess(response)
	}
	for _, group := range n.Groups() {
		if n.LeaderEpoch(group) != 0 {
			response.GroupsLed++
		}
	}
	return response, nil
}

var errNoHistory = status.Error(codes.FailedPrecondition, "the node keeps no history")

// ListEvents reads the node's history.
func (s service) ListEvents(_ context.Context, request *nodev1.ListEventsRequest) (*nodev1.ListEventsResponse, error) {
	if s.node.options.History == nil {
		return nil, errNoHistory
	}
	return s.node.options.History.List(request)
}

// RecordEvent stores an event of another process.
func (s service) RecordEvent(_ context.Context, e *nodev1.Event) (*nodev1.RecordEventResponse, error) {
	if s.node.options.History == nil {
		return nil, errNoHistory
	}
	return &nodev1.RecordEventResponse{}, s.node.options.History.Record(e)
}

// TenantSizes returns one page of the sizes of a group's tenants.
func (s service) TenantSizes(ctx context.Context, request *nodev1.TenantSizesRequest) (*nodev1.TenantSizesResponse, error) {
	var response *nodev1.TenantSizesResponse
	err := s.Reads.Inspect(ctx, request.GetGroupId(), func(ctx context.Context, v statemachine.View) (err error) {
		response, err = v.Usage(ctx, request, shardsPerSizes, time.Now())
		return err
	})
	if err != nil {
		return nil, err
	}
	if limits, err := s.Periods(); err == nil && request.GetBy() == nodev1.Breakdown_BREAKDOWN_TENANT { // Doctor reports the error.
		for _, size := range response.GetTenants() {
			size.SizeLimit = limits.BytesOf(size.GetTenant())
			if _, doubtful := limits.DoubtOf(size.GetTenant()); !doubtful && s.node.options.RetentionInterval >= 0 {
				size.Retention = new(int64(limits.Of(size.GetTenant())))
			}
		}
	}
	if tenant := request.GetLimitsOf(); tenant != "" {
		response.Limits = s.RetentionOf(tenant)
		own := s.node.overrides.Reads(tenant)
		response.Limits.MaxReads, response.Limits.MaxAnswerBytes = own.AtATime, own.AnswerBytes
		response.Limits.QueryTimeout = (*int64)(own.Time)
	}
	return response, nil
}
