package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/router/internal/admin"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/polls"
)

const (
	// deletedServicesMax limits the services of one DeleteDatasets call, and deletionsAtOnce those that are sent at a
	// time. Each is a deletion of its own, and Pyroscope's client waits 20 s. 300 take one CPU second, and 1,000 ten.
	deletedServicesMax, deletionsAtOnce = 300, 16
	// A window from 1970 until futureMargin from now stands for a service's whole history.
	futureMargin = time.Hour
	// blocksPerLookup limits the whole blocks that DeleteDatasets reads at a time.
	blocksPerLookup = 100
	// openSegmentTime is how long a segment from before a cutoff may still take profiles; see recovery.OpenSegmentTime.
	openSegmentTime = 2 * time.Second
	// profilecli ends with a dry run, and fails if that finds anything. So for verifyTime after a deletion's cutoff, a
	// dry run of the same window ignores what has arrived since.
	verifyTime = 20 * time.Second
)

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

// DeleteDatasets deletes the matching services' datasets in the blocks that overlap a window. It returns once they are
// hidden, and no later push can join them.
func (s *compactionService) DeleteDatasets(
	ctx context.Context, request *metastorev1.DeleteDatasetsRequest,
) (*metastorev1.DeleteDatasetsResponse, error) {
	filter, err := request.GetFilter().Compile()
	from, to := time.Unix(0, request.GetMinTime()), time.Unix(0, request.GetMaxTime())
	switch {
	case !s.router.options.AllowTenantDeletion && !request.GetDryRun():
		return nil, admin.ErrDeletionDisabled
	case request.GetTenant() == "" || request.GetFilter() == nil:
		return nil, status.Error(codes.InvalidArgument, "tenant and filter are required")
	case err != nil:
		return nil, status.Errorf(codes.InvalidArgument, "service_name_regex: %.300v", err)
	case to.Before(from) || to.UnixMilli() <= 0:
		return nil, status.Error(codes.InvalidArgument, "max_time must be in Unix nanoseconds, and not before min_time")
	}
	d := &datasetDeletion{
		router: s.router, request: request, filter: filter, window: raftlogv1.WindowOf(from, to), newest: math.MaxUint64,
		whole:    request.GetMinTime() <= 0 && time.Until(to) >= futureMargin && request.GetMinCompactionLevel() == 0,
		services: map[string]uint64{}, spared: map[string]uint64{},
		response: &metastorev1.DeleteDatasetsResponse{DryRun: request.GetDryRun()},
	}
	err = d.find(ctx)
	if err == nil {
		err = d.send(ctx)
	}
	if status.Code(err) == codes.FailedPrecondition { // Pyroscope's client retries all other codes.
		err = status.Error(codes.InvalidArgument, status.Convert(err).Message())
	}
	if err != nil {
		return nil, err
	}
	return d.response, nil
}

// datasetDeletion is one call of DeleteDatasets. Its times are in Unix milliseconds.
type datasetDeletion struct {
	router  *Router
	request *metastorev1.DeleteDatasetsRequest
	filter  *regexp.Regexp
	window  raftlogv1.Window
	// whole is set while the request covers all data of its services. It then needs no window, nor data format 15.
	whole bool
	// Blocks that were created after newest are ignored.
	newest uint64
	// services has the cutoff that each matching service needs. spared has the last one that leaves out all of a
	// service's blocks below the request's level.
	services, spared map[string]uint64
	response         *metastorev1.DeleteDatasetsResponse
}

// find collects the matching services, and describes their blocks. It reads their whole history, because a dataset
// outside the window goes too if its block overlaps the window.
func (d *datasetDeletion) find(ctx context.Context) error {
	tenant := d.request.GetTenant()
	earlier, err := d.router.admin.ListServiceDeletions(ctx, &adminv1.ListServiceDeletionsRequest{Tenant: tenant})
	if err != nil {
		return err
	}
	for _, deletion := range earlier.GetDeletions() {
		same := deletion.Window() == d.window || deletion.Window().Whole() && d.whole
		switch {
		case !same || !d.filter.MatchString(deletion.GetService()):
		case deletion.GetIncomplete(): // A failed call may have hidden all data of the service already.
			d.services[deletion.GetService()] = deletion.GetUntil()
		case d.request.GetDryRun() && time.Since(time.UnixMilli(int64(deletion.GetUntil()))) < verifyTime:
			d.newest = min(d.newest, deletion.GetUntil())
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
		d.describe(block)
	}
	if len(d.services) > deletedServicesMax {
		return status.Errorf(codes.InvalidArgument, "the filter matches %d services: delete at most %d in one call, with a narrower filter; nothing was deleted",
			len(d.services), deletedServicesMax)
	}
	return d.countRemaining(ctx)
}

// describe adds a block's matching datasets to the response.
func (d *datasetDeletion) describe(block *metastorev1.BlockMeta) {
	b := &metastorev1.BlockDeletionSummary{
		BlockId: block.GetId(), Tenant: block.TenantName(), Shard: block.GetShard(), CompactionLevel: block.GetCompactionLevel(),
		BlockMinTime: nanos(block.GetMinTime()), BlockMaxTime: nanos(block.GetMaxTime()), MatchedMinTime: math.MaxInt64,
	}
	created := createdAt(b.BlockId)
	for _, dataset := range block.GetDatasets() {
		service := block.StringAt(dataset.GetName())
		switch {
		case service == "" || !d.filter.MatchString(service) || created > d.newest:
		case !d.deletionOf(service, created).Hides(block, dataset):
			d.whole = false
		case b.CompactionLevel < d.request.GetMinCompactionLevel():
			d.spared[service] = min(created-1, cmp.Or(d.spared[service], created))
		default:
			d.services[service] = max(d.services[service], created, uint64(max(0, dataset.GetMaxTime())))
			b.MatchedServices = append(b.MatchedServices, service)
			b.MatchedDatasetsCount++
			b.MatchedBytes += dataset.GetSize()
			b.MatchedMinTime = min(b.MatchedMinTime, nanos(dataset.GetMinTime()))
			b.MatchedMaxTime = max(b.MatchedMaxTime, nanos(dataset.GetMaxTime()))
		}
	}
	if b.MatchedDatasetsCount == 0 {
		return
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
}

func (d *datasetDeletion) deletionOf(service string, until uint64) *raftlogv1.DeletedService {
	return &raftlogv1.DeletedService{Tenant: d.request.GetTenant(), Service: service, Until: until, From: d.window.From, To: d.window.To}
}

// createdAt returns the time of an indexed block's id, which is always valid.
func createdAt(block string) uint64 {
	id, _ := metastorev1.ParseID(block)
	return id.Time()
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
				matches := d.filter.MatchString(service) && block.StringAt(set.GetTenant()) == d.request.GetTenant()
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

// send checks that the cluster takes the deletions, and applies them unless the call is a dry run.
//
// A level changes with compaction, so it cannot be a condition of a deletion. Instead a minimum level lowers the
// cutoff, because blocks of higher levels are older. A block for which that does not hold stays, and gets no job.
func (d *datasetDeletion) send(ctx context.Context) error {
	if d.whole {
		d.window = raftlogv1.Window{}
	}
	services := slices.Sorted(maps.Keys(d.services))
	trial := &adminv1.DeleteServiceRequest{
		Tenant: d.request.GetTenant(), Service: cmp.Or(append(services, "any")...), From: d.window.From, To: d.window.To,
		DryRun: true, Force: true,
	}
	if _, err := d.router.admin.DeleteService(ctx, trial); err != nil || d.request.GetDryRun() || len(services) == 0 {
		return err
	}
	now, err := d.router.fanout.Now(ctx, d.router.options.QueryBudget/2)
	if err != nil {
		return err
	}
	allLevels := d.request.GetMinCompactionLevel() == 0
	var calls errgroup.Group
	var unrecorded atomic.Value // The nodes write such a record later, so any other error matters more.
	calls.SetLimit(deletionsAtOnce)
	for _, service := range services {
		until := uint64(now.UnixMilli())
		if !allLevels {
			until = min(d.services[service], cmp.Or(d.spared[service], until), until)
		}
		d.services[service] = until
		calls.Go(func() error {
			_, err := d.router.admin.Delete(ctx, d.deletionOf(service, until), false)
			if errors.As(err, new(admin.Unrecorded)) {
				unrecorded.Store(err)
				return nil
			}
			return err
		})
	}
	for _, b := range d.response.Blocks {
		// profilecli wants a job for each block, and waits until none is listed. The real rewrites may take hours.
		if !slices.ContainsFunc(b.MatchedServices, func(service string) bool { return d.services[service] < createdAt(b.BlockId) }) {
			d.response.ScheduledJobNames = append(d.response.ScheduledJobNames, "hide-"+b.BlockId)
		}
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	if allLevels {
		retry.Pause(ctx, openSegmentTime)
	}
	err, _ = unrecorded.Load().(error)
	return err
}
