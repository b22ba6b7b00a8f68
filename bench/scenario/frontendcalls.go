package scenario

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"sync"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/internal/check"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// frontendCall makes one call. The adds of all blocks with an index below sure were acknowledged before the call started.
type frontendCall func(ctx context.Context, conn grpc.ClientConnInterface, sure uint64) (responseCheck, error)

// responseCheck checks a response, and returns its number of items. Only blocks with an index below begun had been sent when it arrived.
type responseCheck func(begun uint64) (items int, err error)

// end returns the end of a query's time range. For a range that ends now, that time is late enough to include the given number of blocks.
func (f *frontend) end(r timeRange, blocks uint64) int64 {
	if r.recent {
		return f.newest(blocks)
	}
	return r.to
}

func (f *frontend) query(tenant int, r timeRange, labels ...string) check.Query {
	return check.Query{Tenants: f.g.Tenants()[tenant:][:1], From: r.from, To: r.to, Labels: labels}
}

func (f *frontend) serviceQuery(tenant, service int, r timeRange) frontendCall {
	return f.blocksQuery(check.ServiceQuery(f.g.Tenants()[tenant:][:1], r.from, r.to, f.g.Services()[service]), r, "")
}

// oldServiceQuery returns what Pyroscope 2.2 to 2.4 send instead of serviceQuery.
func (f *frontend) oldServiceQuery(tenant, service int, r timeRange) frontendCall {
	q, name := f.query(tenant, r, generate.LabelUnsymbolized), f.g.Services()[service]
	q.Matchers = []check.Matcher{{Name: generate.LabelService, Value: name}}
	return f.blocksQuery(q, r, name)
}

func (f *frontend) indexQuery(tenant int, r timeRange) frontendCall {
	return f.blocksQuery(check.ServiceQuery(f.g.Tenants()[tenant:][:1], r.from, r.to, ""), r, "")
}

// blocksQuery returns a query for the datasets with the given name. The blocks of the history must match exactly. Later blocks may have
// been compacted, so their datasets must add up to all acknowledged data, and to no more than all data that was sent. With a
// hint, the lower bound counts only the blocks that had the service when they were sent.
func (f *frontend) blocksQuery(q check.Query, r timeRange, dataset string) frontendCall {
	history, historyEnd := f.g.History()
	want, key := f.g.Blocks(&q, history), serviceKey{q.Tenants[0], dataset}
	spare, required := newSpareBlocks(f.g, q, history), sizeKey{key, q.Service}
	return func(ctx context.Context, conn grpc.ClientConnInterface, sure uint64) (responseCheck, error) {
		request := q.Request()
		request.EndTime = f.end(r, sure)
		encoded, err := queryWire(ctx, conn, request)
		return func(begun uint64) (int, error) {
			response := &metastorev1.QueryMetadataResponse{}
			if err := response.UnmarshalVT(encoded.content); err != nil {
				return 0, err
			}
			wrong := func(format string, args ...any) (int, error) {
				return len(response.GetBlocks()), fmt.Errorf("query for blocks %s of %s from %d to %d: %s",
					request.Query+request.ShardSelector, key.tenant, q.From, request.GetEndTime(), fmt.Sprintf(format, args...))
			}
			var old []hashedBlock
			size, h, seen := uint64(0), check.NewHasher(), map[string]bool{}
			for _, block := range response.GetBlocks() {
				if !r.recent || block.GetMinTime() < historyEnd {
					old = append(old, hashedBlock{block.GetId(), h.Block(block)})
					continue
				}
				if seen[block.GetId()] {
					return wrong("block %s is returned twice", block.GetId())
				}
				seen[block.GetId()] = true
				if len(block.GetDatasets()) == 0 || slices.ContainsFunc(block.GetDatasets(), func(d *metastorev1.Dataset) bool {
					return key != serviceKey{block.StringAt(d.GetTenant()), block.StringAt(d.GetName())}
				}) {
					return wrong("block %s does not match the query", block.GetId())
				}
				for _, d := range block.GetDatasets() {
					size += d.GetSize()
				}
			}
			var got check.Digest
			for _, block := range spare.without(old, history) {
				got.Add(block.hash)
			}
			if got != want {
				return wrong("the blocks of the history have the digest %v, want %v", got, want)
			}
			least, most := f.young.below(required, sure), f.young.below(sizeKey{serviceKey: key}, begun)
			if r.recent && (size < least || size > most) {
				return wrong("the recent datasets total %d bytes, want %d to %d%s", size, least, most, staleHint(size > most))
			}
			return len(response.GetBlocks()), nil
		}, err
	}
}

// staleHint returns a hint about the typical cause if a response has more data than expected.
func staleHint(tooMuch bool) string {
	if !tooMuch {
		return ""
	}
	return " (if an earlier run added blocks, pass the result file of that run as -data)"
}

func (f *frontend) labelsQuery(tenant int, r timeRange) frontendCall {
	q := f.query(tenant, r, generate.LabelService, generate.LabelType)
	want := f.g.Labels(q, f.g.Settings().Blocks).Digest()
	return func(ctx context.Context, conn grpc.ClientConnInterface, sure uint64) (responseCheck, error) {
		request := &metastorev1.QueryMetadataLabelsRequest{TenantId: q.Tenants, StartTime: q.From, EndTime: f.end(r, sure), Query: "{}", Labels: q.Labels}
		response, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadataLabels(ctx, request)
		return func(uint64) (int, error) {
			got := check.NewHasher().LabelSets(response.GetLabels())
			if got != want {
				return int(got.Count), fmt.Errorf("query for the labels of %s from %d to %d: the response has the digest %v, want %v",
					q.Tenants[0], q.From, request.GetEndTime(), got, want)
			}
			return int(got.Count), nil
		}, err
	}
}

func (f *frontend) getTenant(tenant int) frontendCall {
	request := &metastorev1.GetTenantRequest{TenantId: f.g.Tenants()[tenant]}
	oldest, least := f.g.Lifetime(tenant)
	return func(ctx context.Context, conn grpc.ClientConnInterface, _ uint64) (responseCheck, error) {
		response, err := metastorev1.NewTenantServiceClient(conn).GetTenant(ctx, request)
		return func(begun uint64) (int, error) {
			got, most := response.GetStats(), f.newest(begun)
			if newest := got.GetNewestProfileTime(); !got.GetDataIngested() || got.GetOldestProfileTime() != oldest || newest < least || newest > most {
				return 1, fmt.Errorf("GetTenant of %s: the response is {%v}, want data from %d until between %d and %d%s",
					request.GetTenantId(), got, oldest, least, most, staleHint(newest > most))
			}
			return 1, nil
		}, err
	}
}

// youngSizes sums the sizes of the datasets that are newer than the fully compacted history, by tenant and dataset name. Compaction
// preserves these sums. It is safe for concurrent use.
type youngSizes struct {
	g *generate.Generator

	mu sync.Mutex
	// known is the number of blocks that sums covers so far.
	known uint64
	sums  map[sizeKey][]runningSum
}

// runningSum is the total size of a dataset in all blocks up to and including the block with this index.
type runningSum struct{ index, size uint64 }

func newYoungSizes(g *generate.Generator, added uint64) *youngSizes {
	y := &youngSizes{g: g, sums: map[sizeKey][]runningSum{}}
	y.known, _ = g.History()
	y.extend(added)
	return y
}

func (y *youngSizes) extend(last uint64) {
	for ; y.known < last; y.known++ {
		block := y.g.Block(y.known)
		for key, d := range sizeKeys(block) {
			size := d.GetSize()
			if sums := y.sums[key]; len(sums) > 0 {
				size += sums[len(sums)-1].size
			}
			y.sums[key] = append(y.sums[key], runningSum{y.known, size})
		}
	}
}

// below returns the total size of a dataset in the blocks below the given index.
func (y *youngSizes) below(key sizeKey, last uint64) uint64 {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.extend(last)
	sums := y.sums[key]
	if n := sort.Search(len(sums), func(k int) bool { return sums[k].index >= last }); n > 0 {
		return sums[n-1].size
	}
	return 0
}
