package rounds

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/stack"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// longestBatched is the longest time range of a query whose tenant is read in a batch. A longer query often has too large a response
	// for a batch, and costs so much that sharing a call would save little.
	longestBatched = 3 * time.Hour
	// batchWait is how long a batch waits for a read that is missing, for example because the query's caller has given up.
	batchWait = 5 * time.Millisecond
	// leastPanels is how many queries of a round must ask for one tenant and time range to be batched even for the node in this process. That
	// saves no call, but the queries then find the tenant's index shards only once.
	leastPanels = 3
	// failedPause is how long a group stays out of batches after its request has failed. A group that hangs delays the whole call.
	failedPause = 10 * time.Second
)

// batch combines the reads of one round into one QueryGroups call for each remote node. Without it, a round would make a call for
// almost every query, because a larger cluster has most tenants on other nodes. The node in this process gets such a call only for the
// queries of a page; see leastPanels.
//
// A batch takes reads only until it is sent, and only replaces their transport. Package fanout still chooses the replica, hedges and retries, and a
// read that gets no response from the batch is sent in a call of its own.
type batch struct {
	rounds *Rounds
	pages  map[page]int // number of queries; not changed once the round has started

	mu      sync.Mutex
	missing int                  // reads that have not arrived yet; 0 once the batch is sent
	calls   map[string]*nodeCall // by node id
	timer   *time.Timer          // set together with calls
}

// page is what the queries for the panels of one page have in common.
type page struct {
	tenant     string
	start, end int64
}

func pageOf(query *nodev1.StreamsQuery) page {
	return page{query.GetQuery().GetTenants()[0], query.GetQuery().GetStartTime(), query.GetQuery().GetEndTime()}
}

// nodeCall is the part of a batch that goes to one node.
type nodeCall struct {
	node     nodev1.NodeServiceClient
	requests []*nodev1.QueryStreamsRequest
	reads    int
	// responses is set before done is closed. It stays empty if the call has failed or was not made.
	responses []*nodev1.QueryStreamsResponse
	done      chan struct{}
}

// newBatch returns the batch of a round that is about to start.
func (r *Rounds) newBatch(current *round) *batch {
	b := &batch{rounds: r, pages: map[page]int{}}
	if m := r.fanout.Source.Map(); m != nil {
		b.missing = len(fanout.Cover(m, []fanout.Span{fanout.AllStreams()}))
	}
	for _, query := range current.queries {
		if isShort(query) {
			b.missing++
			b.pages[pageOf(query)]++
		}
	}
	return b
}

func isShort(query *nodev1.StreamsQuery) bool {
	// The unsigned difference cannot overflow, and is huge if the range ends before it starts.
	return uint64(query.GetQuery().GetEndTime())-uint64(query.GetQuery().GetStartTime()) <= uint64(longestBatched.Milliseconds())
}

// Ask sends the query's request for one Part in the batch of its round. It returns nil if the caller must call the node itself.
func (s *Seat) Ask(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part, own *nodev1.QueryRequest) *nodev1.StreamsResponse {
	b := s.round.batch
	if b == nil || !isShort(s.query) {
		return nil
	}
	joins := !nodeclient.IsDirect(node) || b.pages[pageOf(s.query)] >= leastPanels
	responses := b.read(ctx, node, p, joins, func(call *nodeCall) (request, first int) {
		// The tenants of one group share a request, and so a read index round and a snapshot. Only such requests have no ranges of their own.
		request = slices.IndexFunc(call.requests, func(r *nodev1.QueryStreamsRequest) bool {
			return r.GroupId == p.Group && len(r.Ranges) == 0 && len(r.Queries) < nodev1.MaxStreamsQueries
		})
		if request < 0 {
			request, call.requests = len(call.requests), append(call.requests, &nodev1.QueryStreamsRequest{GroupId: p.Group})
		}
		to := call.requests[request]
		to.Queries = append(to.Queries, &nodev1.StreamsQuery{Query: own, ForLabels: s.query.GetForLabels()})
		return request, len(to.Queries) - 1
	})
	if len(responses) == 0 || isAlone(responses[0]) {
		return nil
	}
	return responses[0]
}

// askStreams is like node.QueryStreams, but uses the batch if it can. The batch may be nil.
func (b *batch) askStreams(
	ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part, queries []*nodev1.StreamsQuery,
) (*nodev1.QueryStreamsResponse, error) {
	asked := &nodev1.QueryStreamsRequest{GroupId: p.Group, Ranges: p.Refs, Queries: queries}
	responses := b.read(ctx, node, p, !nodeclient.IsDirect(node), func(call *nodeCall) (request, first int) {
		call.requests = append(call.requests, asked)
		return len(call.requests) - 1, 0
	})
	if len(responses) == 0 {
		return node.QueryStreams(ctx, asked)
	}
	return &nodev1.QueryStreamsResponse{Responses: responses}, nil
}

// read lets add put queries into the node's call, and waits for that call. The function add returns the position of the request and of
// the first of these queries in it. The result is the request's responses from that query on, or nothing. If joins is
// false, read only notes that the batch need not wait for this read.
func (b *batch) read(
	ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part, joins bool, add func(*nodeCall) (request, first int),
) []*nodev1.StreamsResponse {
	if b == nil {
		return nil
	}
	var request, first int
	b.mu.Lock()
	var call *nodeCall
	if joins {
		call = b.callTo(node, p)
	}
	if call != nil {
		call.reads++
		request, first = add(call)
	}
	last := b.missing == 1
	b.missing = max(0, b.missing-1)
	b.mu.Unlock()
	if last {
		b.send()
	}
	if call == nil || await(ctx, call.done) != nil || request >= len(call.responses) {
		return nil
	}
	responses := call.responses[request].GetResponses()
	return responses[min(first, len(responses)):]
}

// callTo returns the call that a read can join, or nil. The caller holds the lock.
func (b *batch) callTo(node nodev1.NodeServiceClient, p fanout.Part) *nodeCall {
	if b.missing == 0 || b.rounds.unbatched.has(p.Group) {
		return nil
	}
	if b.calls == nil {
		b.calls, b.timer = map[string]*nodeCall{}, time.AfterFunc(batchWait, b.send)
	}
	if b.calls[p.Node] == nil {
		b.calls[p.Node] = &nodeCall{node: node, done: make(chan struct{})}
	}
	if call := b.calls[p.Node]; len(call.requests) < nodev1.MaxGroupsRequests {
		return call
	}
	return nil
}

// send starts the calls. A node's only read is left to make its own call, which has higher size limits and gets a precise error.
func (b *batch) send() {
	b.mu.Lock()
	calls := b.calls
	if b.calls, b.missing = nil, 0; calls != nil {
		b.timer.Stop()
	}
	b.mu.Unlock()
	for _, call := range calls {
		if call.reads == 1 || !b.rounds.background.Start(func(ctx context.Context) { b.rounds.call(ctx, call) }) {
			close(call.done)
		}
	}
}

// call makes one node's call, and keeps the groups for which it did not work out of the next batches.
func (r *Rounds) call(ctx context.Context, call *nodeCall) {
	defer close(call.done)
	stack.Grow()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := r.fanout.Guard("QueryGroups", func() error {
		response, err := call.node.QueryGroups(ctx, &nodev1.QueryGroupsRequest{Requests: call.requests})
		call.responses = response.GetResponses()
		return err
	})
	for i, request := range call.requests {
		var responses []*nodev1.StreamsResponse
		if i < len(call.responses) {
			responses = call.responses[i].GetResponses()
		}
		served := 0
		for _, response := range responses {
			if !isAlone(response) {
				served++
			}
		}
		alone := max(0, len(request.GetQueries())-served)
		r.batched.WithLabelValues("served").Add(float64(served))
		r.batched.WithLabelValues("alone").Add(float64(alone))
		switch {
		case status.Code(err) == codes.Unimplemented:
			r.unbatched.add(request.GetGroupId(), longPause)
		case len(responses) == 0:
			r.unbatched.add(request.GetGroupId(), failedPause)
		case alone > 0 && len(request.GetRanges()) == 0: // A tenant was read in vain, and its next query is probably as large.
			r.unbatched.add(request.GetGroupId(), shortPause)
		}
	}
}

// unbatched holds the groups that stay out of batches for a while.
type unbatched struct {
	mu    sync.Mutex
	until map[uint64]time.Time
}

func (u *unbatched) add(group uint64, pause time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.until == nil {
		u.until = map[uint64]time.Time{}
	}
	if until := time.Now().Add(pause); until.After(u.until[group]) {
		u.until[group] = until
	}
}

func (u *unbatched) has(group uint64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return time.Now().Before(u.until[group])
}
