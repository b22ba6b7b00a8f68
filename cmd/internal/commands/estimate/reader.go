package estimate

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// A tenant is read in windows of time. Their length is adjusted, so that a response has about windowBytes.
	firstWindow, shortestWindow = time.Hour, time.Second
	windowBytes                 = 1 << 20
	// responseBytesMax bounds the command's memory. A larger response is asked for again in halves.
	responseBytesMax = 32 << 20
	// errorsMax is the number of tenants that may fail before the command gives up.
	errorsMax = 10
	// The segments are listed in up to rateRounds rounds, ratePause apart. Each query names up to rateTenants tenants.
	rateRounds, ratePause, rateTenants = 7, 2 * time.Second, 50
	// sampleBytes is how much metadata the command reads by default. Pyroscope's cache keeps it, several times as large.
	sampleBytes = 16 << 20
	// Data of the last compactedAfter has more blocks than will stay, so older data is a better sample of the history.
	compactedAfter = 4 * time.Hour
	// A segment is late after lateAfter. At most lateMax of them are counted, which bounds the command's memory.
	lateAfter, lateMax = 5 * time.Minute, 1_000_000
)

// reader reads a metastore's index.
type reader struct {
	client   *client.Client
	tenants  metastorev1.TenantServiceClient
	queries  metastorev1.MetadataQueryServiceClient
	now      time.Time
	progress func(string)
	// budget is how many more bytes of metadata may be read.
	budget int64
	// late holds the segments that should have been compacted by now. Tenants share them.
	late        map[ulid.ULID]bool
	longestWait time.Duration
}

// paced makes a call, and then pauses for as long as it took. So the command takes at most half of a server's core.
func paced[Request, Response any](ctx context.Context, r *reader,
	method func(context.Context, *Request, ...grpc.CallOption) (*Response, error), request *Request,
) (response *Response, err error) {
	for attempt := range 3 {
		began := time.Now()
		response, err = client.Call(ctx, r.client, method, request, grpc.MaxCallRecvMsgSize(responseBytesMax))
		if codeOf(err) != codes.Unavailable {
			retry.Pause(ctx, time.Since(began))
			break
		}
		retry.Pause(ctx, time.Duration(attempt)*time.Second) // The metastore may be electing a leader.
	}
	return response, err
}

func codeOf(err error) codes.Code {
	if failed, is := errors.AsType[*client.Error](err); is {
		return failed.Status.Code()
	}
	return codes.OK
}

// tooLarge reports whether a query may succeed with a shorter window. Pyroscope reports its timeout as an internal error.
func tooLarge(err error) bool {
	return slices.Contains([]codes.Code{codes.ResourceExhausted, codes.DeadlineExceeded, codes.Internal}, codeOf(err))
}

func (r *reader) read(ctx context.Context) (*estimate, error) {
	listed, err := paced(ctx, r, r.tenants.GetTenants, &metastorev1.GetTenantsRequest{})
	if err != nil {
		return nil, explain(err)
	}
	names := slices.DeleteFunc(listed.GetTenantIds(), func(name string) bool { return name == "" })
	result := &estimate{Tenants: []tenantTotals{}, Errors: []string{}}
	var blocks uint64
	// The budget may end before the tenants do, and those that were read must then be typical.
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for i, name := range names {
		if r.budget <= 0 {
			result.TenantsNotRead = uint64(len(names) - i)
			break
		}
		found, err := r.readTenant(ctx, name, r.budget/int64(len(names)-i), func(sofar uint64) {
			r.progress(fmt.Sprintf("tenant %d of %d, %s so far", i+1, len(names), output.Plural(blocks+sofar, "block")))
		})
		switch {
		case err == nil:
			blocks += found.Blocks
			result.Tenants = append(result.Tenants, tenantTotals{name, found})
		case ctx.Err() != nil || len(result.Errors) == errorsMax:
			return nil, explain(err)
		default:
			result.Errors = append(result.Errors, fmt.Sprintf("tenant %q: %v", name, explain(err)))
		}
	}
	result.LateSegments = uint64(len(r.late))
	result.LongestWaitSeconds = uint64(r.longestWait.Seconds())
	r.progress("counting segments")
	if err := r.readRates(ctx, names, result); ctx.Err() != nil {
		return nil, client.ErrInterrupted
	} else if err != nil {
		result.Errors = append(result.Errors, fmt.Sprintf("the rate of segments: %v", explain(err)))
	}
	return result, nil
}

func (r *reader) query(ctx context.Context, tenants []string, from, to int64) ([]*metastorev1.BlockMeta, error) {
	request := &metastorev1.QueryMetadataRequest{TenantId: tenants, StartTime: from, EndTime: to, Query: "{}"}
	response, err := paced(ctx, r, r.queries.QueryMetadata, request)
	return response.GetBlocks(), err
}

// readTenant reads from the present into the past. So windows grow long only in the gap before a block with a wrong date.
// Once the tenant has used its share of the budget, and has shown what merging does, the rest is extrapolated.
func (r *reader) readTenant(ctx context.Context, tenant string, share int64, progress func(blocks uint64)) (totals, error) {
	response, err := paced(ctx, r, r.tenants.GetTenant, &metastorev1.GetTenantRequest{TenantId: tenant})
	stats := response.GetStats()
	if err != nil || !stats.GetDataIngested() {
		return totals{}, err
	}
	count := newCounter(tenant, r.now)
	oldest, length := max(0, stats.GetOldestProfileTime()), firstWindow.Milliseconds()
	now := r.now.UnixMilli()
	to := stats.GetNewestProfileTime()
	// The blocks that are counted after recent, and so end before recentFrom, are the sample of the older history.
	recent, recentFrom := totals{}, min(to, now)
	for left := share; to >= oldest && r.budget > 0 && (left > 0 || count.oldBlocks == 0); {
		if to > now-compactedAfter.Milliseconds() {
			recent, recentFrom = count.totals, min(to, now)
		}
		from := max(oldest, min(to, now)-length)
		blocks, err := r.query(ctx, []string{tenant}, from, to)
		if tooLarge(err) && length > shortestWindow.Milliseconds() {
			length /= 4
			continue
		}
		if err != nil {
			return totals{}, err
		}
		bytes := r.take(blocks, to)
		left -= bytes
		count.add(blocks)
		count.settleAfter(from)
		progress(count.Blocks)
		to = from - 1
		if bytes <= min(windowBytes/2, share/8) {
			length *= 2
		} else if bytes > 2*windowBytes {
			length = max(length/2, time.Minute.Milliseconds())
		}
	}
	if to >= oldest {
		if oldest, err = r.historyStart(ctx, tenant, oldest, to); err != nil {
			return totals{}, err
		}
		count.extend(recent, recentFrom-to, to-oldest, now-to)
	}
	count.settleAfter(math.MinInt64)
	return count.totals, nil
}

// readRates measures the rates of segments and of all objects, from the blocks of the last minute.
func (r *reader) readRates(ctx context.Context, tenants []string, result *estimate) error {
	longest := traffic{}
	for round := range rateRounds {
		if round > 0 {
			retry.Pause(ctx, ratePause)
		}
		seen := traffic{}
		for some := range slices.Chunk(tenants, rateTenants) {
			now := time.Now()
			blocks, err := r.query(ctx, some, now.Add(-time.Minute).UnixMilli(), now.Add(time.Minute).UnixMilli())
			if err != nil {
				return err
			}
			for _, block := range blocks {
				seen.add(block)
			}
		}
		longest.keepLonger(seen)
		// The first listing may come just after a job has taken all segments.
		if len(longest) == 0 || round > 0 && longest.measured(time.Now()) {
			break
		}
	}
	result.SegmentsPerSecond = longest.segmentsPerSecond()
	result.objectsToday, result.objectsWithSkerry = longest.objects(clusterv1.DefaultShardServices)
	_, result.objectsAtBest = longest.objects(manyServices)
	return nil
}

// take charges the budget for the blocks of a window that ends at a time, and notes the late segments. It returns the
// bytes charged. Blocks that end later are free, because an earlier window had them.
func (r *reader) take(blocks []*metastorev1.BlockMeta, to int64) (bytes int64) {
	for _, block := range blocks {
		if block.GetMaxTime() <= to {
			bytes += int64(proto.Size(block))
		}
		id, err := metastorev1.ParseID(block.GetId())
		age := r.now.Sub(id.Timestamp())
		if err == nil && block.GetCompactionLevel() == 0 && age > lateAfter && len(r.late) < lateMax {
			r.late[id] = true
			r.longestWait = max(r.longestWait, age)
		}
	}
	r.budget -= bytes
	return bytes
}

// historyStart returns about when a tenant's history starts, between its oldest profile and the start of the sample.
// One profile with a wrong date must not add decades, so the search skips ahead until it finds blocks. Queries that
// find none cost the metastore no memory.
func (r *reader) historyStart(ctx context.Context, tenant string, oldest, sampled int64) (int64, error) {
	for sampled-oldest > day.Milliseconds() {
		next := oldest + (sampled-oldest)/8
		blocks, err := r.query(ctx, []string{tenant}, next, next+firstWindow.Milliseconds())
		r.take(blocks, next+day.Milliseconds())
		near := func(b *metastorev1.BlockMeta) bool { return b.GetMinTime() > next-day.Milliseconds() }
		if tooLarge(err) || slices.ContainsFunc(blocks, near) {
			break
		}
		if err != nil {
			return 0, err
		}
		oldest = next
	}
	return oldest, nil
}
