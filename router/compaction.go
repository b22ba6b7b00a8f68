package router

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router/internal/admin"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/polls"
)

const (
	// deletedServicesMax limits the services of one DeleteDatasets call, because each is a deletion of its own.
	deletedServicesMax = 100
	// futureMargin is how far a deletion's window must reach ahead, so that it covers what arrives during the call.
	futureMargin = time.Hour
	// blocksPerLookup limits the whole blocks that DeleteDatasets reads at a time.
	blocksPerLookup = 100
)

var errWindow = status.Error(codes.InvalidArgument, "Skerry deletes all that a service has sent so far, and cannot delete less: "+
	"to do that, set min_time and min_compaction_level to 0, and max_time to 9223372036854775807, "+
	"or give profilecli --from=1970-01-01T00:00:00Z --to=9223372036854775807; nothing was deleted")

// compactionService adds the calls of operators to the service that workers poll.
type compactionService struct {
	*polls.Service
	router *Router
}

func (s *compactionService) ListCompactionJobs(
	ctx context.Context, request *metastorev1.ListCompactionJobsRequest,
) (*metastorev1.ListCompactionJobsResponse, error) {
	return s.router.admin.Jobs(ctx, request)
}

// DeleteDatasets deletes the services that match the filter, if the request covers all their data.
func (s *compactionService) DeleteDatasets(
	ctx context.Context, request *metastorev1.DeleteDatasetsRequest,
) (*metastorev1.DeleteDatasetsResponse, error) {
	filter, err := request.GetFilter().Compile()
	switch {
	case !s.router.options.AllowTenantDeletion:
		return nil, admin.ErrDeletionDisabled
	case request.GetTenant() == "" || request.GetFilter() == nil:
		return nil, status.Error(codes.InvalidArgument, "tenant and filter are required")
	case err != nil:
		return nil, status.Errorf(codes.InvalidArgument, "service_name_regex: %.300v", err)
	case request.GetMinTime() > 0, request.GetMaxTime() < time.Now().Add(futureMargin).UnixNano(), request.GetMinCompactionLevel() > 0:
		return nil, errWindow
	}
	d := &datasetDeletion{
		router: s.router, request: request, filter: filter, services: map[string]bool{},
		response: &metastorev1.DeleteDatasetsResponse{DryRun: request.GetDryRun()},
	}
	err = d.find(ctx)
	if err == nil {
		err = d.send(ctx, true)
	}
	if err == nil && !request.GetDryRun() {
		err = d.send(ctx, false)
	}
	if status.Code(err) == codes.FailedPrecondition { // Pyroscope's client retries all other codes.
		err = status.Error(codes.InvalidArgument, status.Convert(err).Message())
	}
	if err != nil {
		return nil, err
	}
	return d.response, nil
}

// datasetDeletion is one call of DeleteDatasets.
type datasetDeletion struct {
	router   *Router
	request  *metastorev1.DeleteDatasetsRequest
	filter   *regexp.Regexp
	services map[string]bool
	response *metastorev1.DeleteDatasetsResponse
}

// find collects the matching services, and describes their blocks.
func (d *datasetDeletion) find(ctx context.Context) error {
	tenant := d.request.GetTenant()
	earlier, err := d.router.admin.ListServiceDeletions(ctx, &adminv1.ListServiceDeletionsRequest{Tenant: tenant})
	if err != nil {
		return err
	}
	for _, deletion := range earlier.GetDeletions() { // A failed call may have hidden all data of a service already.
		if deletion.GetIncomplete() && d.filter.MatchString(deletion.GetService()) {
			d.services[deletion.GetService()] = true
		}
	}
	selection, err := d.router.options.selectBlocks(&metastorev1.QueryMetadataRequest{
		TenantId: []string{tenant}, StartTime: math.MinInt64, EndTime: math.MaxInt64, Query: fmt.Sprintf("{service_name=~%q}", d.filter),
	})
	if err != nil {
		return err
	}
	result, err := d.router.query(ctx, selection, false)
	if err != nil {
		return err
	}
	for _, encoded := range result.Blocks {
		block, err := metastorev1.DecodeBlock(encoded)
		if err != nil {
			return err
		}
		if err := d.describe(block); err != nil {
			return err
		}
	}
	if len(d.services) > deletedServicesMax {
		return status.Errorf(codes.InvalidArgument, "the filter matches %d services: delete at most %d in one call; nothing was deleted",
			len(d.services), deletedServicesMax)
	}
	return d.countRemaining(ctx)
}

// describe adds a block's matching datasets to the response.
func (d *datasetDeletion) describe(block *metastorev1.BlockMeta) error {
	b := &metastorev1.BlockDeletionSummary{
		BlockId: block.GetId(), Tenant: block.TenantName(), Shard: block.GetShard(), CompactionLevel: block.GetCompactionLevel(),
		BlockMinTime: nanos(block.GetMinTime()), BlockMaxTime: nanos(block.GetMaxTime()), MatchedMinTime: math.MaxInt64,
	}
	for _, dataset := range block.GetDatasets() {
		if service := block.StringAt(dataset.GetName()); service != "" && d.filter.MatchString(service) {
			d.services[service] = true
			b.MatchedServices = append(b.MatchedServices, service)
			b.MatchedDatasetsCount++
			b.MatchedBytes += dataset.GetSize()
			b.MatchedMinTime = min(b.MatchedMinTime, nanos(dataset.GetMinTime()))
			b.MatchedMaxTime = max(b.MatchedMaxTime, nanos(dataset.GetMaxTime()))
		}
	}
	if b.MatchedDatasetsCount == 0 {
		return nil
	}
	if b.BlockMinTime > d.request.GetMaxTime() {
		return errWindow
	}
	r := d.response
	if len(r.Blocks) == 0 || b.MatchedMinTime < r.EffectiveMatchedMinTime {
		r.EffectiveMatchedMinTime = b.MatchedMinTime
	}
	r.EffectiveMatchedMaxTime = max(r.EffectiveMatchedMaxTime, b.MatchedMaxTime)
	r.Blocks = append(r.Blocks, b)
	r.MatchedBlocksCount++
	r.PlannedBlockRewritesCount++
	r.MatchedDatasetsCount += b.MatchedDatasetsCount
	r.MatchedBytes += b.MatchedBytes
	return nil
}

func nanos(millis int64) int64 {
	return min(max(millis, 0), math.MaxInt64/int64(time.Millisecond)) * int64(time.Millisecond)
}

// countRemaining reads the whole blocks, to see what else they hold. The query has sorted them by tenant and shard.
func (d *datasetDeletion) countRemaining(ctx context.Context) error {
	for rest := d.response.Blocks; len(rest) > 0; {
		list := &metastorev1.BlockList{Tenant: rest[0].Tenant, Shard: rest[0].Shard}
		for _, b := range rest[:min(len(rest), blocksPerLookup)] {
			if b.Tenant == list.Tenant && b.Shard == list.Shard {
				list.Blocks = append(list.Blocks, b.BlockId)
			}
		}
		var found [][]byte
		err := d.router.build(ctx, fanout.GetBlocksCall, list.Tenant, d.router.options.GetBlocksBudget,
			func(ctx context.Context, call fanout.Call, timeout time.Duration) (err error) {
				found, err = d.router.findBlocks(ctx, call, timeout, list)
				return err
			})
		if err != nil {
			return err
		}
		for _, encoded := range found {
			block, err := metastorev1.DecodeBlock(encoded)
			if err != nil {
				return err
			}
			b := rest[slices.Index(list.Blocks, block.GetId())]
			b.RemainingDatasetsCount = uint32(len(slices.DeleteFunc(block.Datasets, func(set *metastorev1.Dataset) bool {
				service := block.StringAt(set.GetName())
				matches := d.services[service] && block.StringAt(set.GetTenant()) == d.request.GetTenant()
				return matches || service == ""
			})))
			if b.FullBlockPlanned = b.RemainingDatasetsCount == 0; b.FullBlockPlanned {
				d.response.PlannedFullBlockDeletionsCount++
				d.response.PlannedBlockRewritesCount--
			}
		}
		rest = rest[len(list.Blocks):]
	}
	return nil
}

// send deletes all services, also if the record of one cannot be written. The nodes write it later.
func (d *datasetDeletion) send(ctx context.Context, dryRun bool) (unrecorded error) {
	for _, service := range slices.Sorted(maps.Keys(d.services)) {
		request := &adminv1.DeleteServiceRequest{Tenant: d.request.GetTenant(), Service: service, DryRun: dryRun, Force: true}
		switch _, err := d.router.admin.DeleteService(ctx, request); {
		case errors.As(err, new(admin.Unrecorded)):
			unrecorded = err
		case err != nil:
			return err
		}
	}
	return unrecorded
}
