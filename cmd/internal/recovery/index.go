package recovery

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/partial"
	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/planner/retention"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Index accesses a cluster's index through Pyroscope's metastore API.
type Index struct {
	client  *Client
	index   metastorev1.IndexServiceClient
	queries metastorev1.MetadataQueryServiceClient
	tenants metastorev1.TenantServiceClient
	tenant  string    // restricts Blocks to one tenant; empty for all
	since   time.Time // restricts Blocks to data from about this time on; zero for all
	conn    *watchedConn
	// operator calls the admin API, which may be at another address.
	operator  operator
	decisions Decisions
	// segments holds the segments of the tenants whose deletions a catch-up applies, because queries may not show them afterwards.
	segments map[string][]*metastorev1.BlockMeta
	// recoversGroups is true while the index catches up after skerry recover GROUP.
	recoversGroups bool
	// unrecorded is set once the operator was told that removals get no record.
	unrecorded bool
	// importRefused is the error of an import if the admin API is missing or denied. Once it is set, blocks are added with AddBlock.
	importRefused error
}

// NewIndex returns the index behind a connection. A tenant, if it is given, restricts Blocks.
func NewIndex(c *Client, conn *grpc.ClientConn, tenant string) *Index {
	watched := &watchedConn{ClientConn: conn}
	return &Index{
		client: c, conn: watched, index: metastorev1.NewIndexServiceClient(watched), queries: metastorev1.NewMetadataQueryServiceClient(watched),
		tenants: metastorev1.NewTenantServiceClient(watched), tenant: tenant, operator: operator{c, adminv1.NewAdminServiceClient(watched)},
		segments: map[string][]*metastorev1.BlockMeta{},
	}
}

// watchedConn records whether any response had operation.IncompleteTrailer. It refuses partial responses,
// because a block that is missing from one would be added twice, or lose its object.
type watchedConn struct {
	*grpc.ClientConn
	incomplete atomic.Bool
}

func (c *watchedConn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	var trailer metadata.MD
	err := c.ClientConn.Invoke(partial.Refuse(ctx), method, request, response, append(options, grpc.Trailer(&trailer))...)
	if len(trailer[operation.IncompleteTrailer]) > 0 {
		c.incomplete.Store(true)
	}
	return err
}

// Calls that fail with a transient error are retried with exponential backoff, for a few seconds in total.
const (
	indexAttempts  = 6
	indexFirstWait = 100 * time.Millisecond
)

// ask makes a call and retries it after transient errors. All calls of Index are safe to retry.
func ask[Request, Response any](ctx context.Context, c *Client, method func(context.Context, *Request, ...grpc.CallOption) (*Response, error),
	request *Request) (*Response, error) {
	for attempt := 1; ; attempt++ {
		response, err := call(ctx, c, method, request)
		failed, ok := errors.AsType[*operation.Error](err)
		if !ok || !retry.IsTransient(failed.Status.Err()) || attempt == indexAttempts {
			return response, err
		}
		if !retry.Pause(ctx, indexFirstWait<<attempt) {
			return nil, operation.ErrInterrupted
		}
	}
}

// Lookup implements rebuild.Index.
func (i *Index) Lookup(ctx context.Context, tenant string, shard uint32, ids []string) ([]*metastorev1.BlockMeta, error) {
	answer, err := ask(ctx, i.client, i.index.GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{
		Blocks: &metastorev1.BlockList{Tenant: tenant, Shard: shard, Blocks: ids},
	})
	return answer.GetBlocks(), err
}

// Query implements rebuild.Index.
func (i *Index) Query(ctx context.Context, service copies.Service, from, to int64) ([]*metastorev1.BlockMeta, error) {
	response, err := ask(ctx, i.client, i.queries.QueryMetadata, &metastorev1.QueryMetadataRequest{
		TenantId: []string{service.Tenant}, StartTime: from, EndTime: to, Query: service.Selector(),
	})
	if failed, ok := errors.AsType[*operation.Error](err); ok && failed.Status.Code() == codes.InvalidArgument {
		return nil, nil // No query could find such data.
	}
	return response.GetBlocks(), err
}

// Remove implements rebuild.Remover.
func (i *Index) Remove(ctx context.Context, shard uint32, block rebuild.Ref) (bool, error) {
	answer, err := ask(ctx, i.operator.Client, i.operator.Admin.RemoveBlocks, &adminv1.RemoveBlocksRequest{
		Blocks: &raftlogv1.RemoveBlocks{Tenant: block.Tenant, Shard: shard, Blocks: []string{block.ID}},
		Cause:  nodev1.RemovalCause_REMOVAL_CAUSE_DUPLICATE,
	})
	i.warnUnrecorded(answer)
	return len(answer.GetOutcome().GetRemoved()) > 0, err
}

// Blocks implements rebuild.Catalog. It queries each tenant in consecutive time windows.
func (i *Index) Blocks(ctx context.Context) iter.Seq2[*metastorev1.BlockMeta, error] {
	return func(yield func(*metastorev1.BlockMeta, error) bool) {
		for _, segment := range slices.Concat(slices.Collect(maps.Values(i.segments))...) {
			if !yield(segment, nil) {
				return
			}
		}
		tenants := []string{i.tenant}
		if i.tenant == "" {
			answer, err := ask(ctx, i.client, i.tenants.GetTenants, &metastorev1.GetTenantsRequest{})
			if err != nil {
				yield(nil, err)
				return
			}
			tenants = answer.GetTenantIds()
		}
		for _, tenant := range tenants {
			if !i.blocksOf(ctx, tenant, yield) {
				return
			}
		}
	}
}

// These constants size the time window of a query. The window grows while responses are small, and shrinks when a query fails.
const (
	stretchFirst = 6 * time.Hour
	stretchMin   = time.Second
	stretchMax   = 1 << 62 // milliseconds
	fewBlocks    = 2000
)

func (i *Index) blocksOf(ctx context.Context, tenant string, yield func(*metastorev1.BlockMeta, error) bool) bool {
	answer, err := ask(ctx, i.client, i.tenants.GetTenant, &metastorev1.GetTenantRequest{TenantId: tenant})
	if err != nil {
		yield(nil, err)
		return false
	}
	stats := answer.GetStats()
	if !stats.GetDataIngested() {
		return true
	}
	stretch, from, newest := stretchFirst.Milliseconds(), stats.GetOldestProfileTime(), stats.GetNewestProfileTime()
	if !i.since.IsZero() {
		from = max(from, i.since.Add(-stretchFirst).UnixMilli()) // A block's profiles are somewhat older than its id.
	}
	for from <= newest {
		to := newest
		// Use unsigned arithmetic: the times may span the whole range of int64, so a signed difference or sum could overflow.
		if uint64(newest)-uint64(from) >= uint64(stretch) {
			to = from + stretch - 1
		}
		found, err := ask(ctx, i.client, i.queries.QueryMetadata, &metastorev1.QueryMetadataRequest{
			TenantId: []string{tenant}, StartTime: from, EndTime: to, Query: "{}",
		})
		if err != nil && ctx.Err() == nil && stretch > stretchMin.Milliseconds() {
			stretch = max(stretchMin.Milliseconds(), stretch/8)
			continue
		}
		if err != nil {
			yield(nil, err)
			return false
		}
		for _, block := range found.GetBlocks() {
			if !yield(block, nil) {
				return false
			}
		}
		if to == newest {
			break
		}
		from = to + 1
		if len(found.GetBlocks()) < fewBlocks {
			stretch = min(2*stretch, stretchMax)
		}
	}
	return true
}

// tombstonesMax is the largest number of tombstones that a group lists at once.
const tombstonesMax = 10_000

// tombstones fetches the cluster's tombstones. Every group must respond, because a rebuild would otherwise add expired
// blocks. If the admin API is unavailable, it only warns: a group refuses a block that a tombstone names, and retention
// asks to remove an expired block again.
func (i *Index) tombstones(ctx context.Context) (rebuild.Tombstones, []string, error) {
	var all rebuild.Tombstones
	list := func(from []byte, groups ...uint64) ([]*adminv1.GroupTombstones, error) {
		request := &adminv1.ListTombstonesRequest{GroupIds: groups, Limit: tombstonesMax, From: from}
		response, err := ask(ctx, i.operator.Client, i.operator.Admin.ListTombstones, request)
		return response.GetGroups(), err
	}
	pages, err := list([]byte{0})
	if noOperatorAccess(err) {
		const warning = "objects that await deletion may be reported as missing: %s does not list tombstones (%v)"
		return all, []string{fmt.Sprintf(warning, i.operator.Client.Addr, err)}, nil
	}
	if err != nil {
		return all, nil, err
	}
	for len(pages) > 0 {
		group := pages[0]
		pages = pages[1:]
		if group.GetError() != "" {
			return all, nil, fmt.Errorf("group %d did not list its tombstones: %s; repeat this command", group.GetGroupId(), group.GetError())
		}
		if next := group.GetList().GetNext(); len(next) > 0 {
			more, err := list(next, group.GetGroupId())
			if err != nil {
				return all, nil, err
			}
			pages = append(more, pages...)
		}
		for _, info := range group.GetList().GetTombstones() {
			// Retention dates its tombstones a day ahead. The margin is for clocks that differ.
			if since := time.Unix(0, info.GetSince()+group.GetList().GetLag()); time.Until(since) > time.Minute {
				all.NoteUndoable(info.GetTombstone())
			} else if retention.IsTombstoneName(info.GetTombstone().GetBlocks().GetName()) {
				all.NoteExpired(info.GetTombstone(), since)
			} else {
				all.Note(info.GetTombstone())
			}
		}
		all.Removed.NoteListed(group.GetList())
	}
	return all, []string{}, nil
}
