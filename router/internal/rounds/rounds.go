// Package rounds lets concurrent queries share their calls to the groups with streams. Every query reads all those groups, and most of
// the cost of such a call is the same for one query as for many. A round is one call to each of these groups, for all queries that
// arrived during the previous round:
//
//	queries   a     b c d        e
//	rounds    |──1──|──2─────────|──3──|      a: 1   b, c, d: 2   e: 3
//
// Identical queries of a round share their whole result, and its reads on one node may share a call (batch.go).
// See "Shared rounds" in router/DESIGN.md.
package rounds

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	typesv1 "github.com/skerrydb/skerry/proto/types/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/tasks"
)

const (
	// timeout limits the duration of a round, and with it the delay that waiting for a round can add to a query.
	timeout = time.Second
	// maxQueryBytes is the size of the largest query that may join a round.
	maxQueryBytes = 4 << 10
	// After a round with several queries, the next round is delayed so that more queries can join it. The delay is the duration of the round, but at most
	// gapPerGroup for each group beyond two, and at most longestGap: sharing saves more if there are many groups.
	gapPerGroup, longestGap = 10 * time.Millisecond, 20 * time.Millisecond
	// The delay is taken in steps. A CPU quota stops the process for most of a tenth of a second, and would otherwise use up the whole delay before
	// the process has read a single further query. No further step starts after gapTimeout.
	gapStep, gapTimeout = 2500 * time.Microsecond, 120 * time.Millisecond
	// Sharing is off for shortPause after a round that served under half of its queries, and for longPause if a node lacks the QueryStreams RPC.
	shortPause, longPause = time.Second, time.Minute
)

// Result is the merged response of a query. Identical queries share it, so nobody may change it.
type Result struct {
	Blocks [][]byte
	Labels []*typesv1.Labels
	// Bytes is the memory that the result holds.
	Bytes int
}

// Rounds runs the rounds of a router.
type Rounds struct {
	fanout     *fanout.Fanout
	background *tasks.Group
	queries    *prometheus.CounterVec
	sizes      prometheus.Histogram
	batched    *prometheus.CounterVec
	unbatched  unbatched

	mu          sync.Mutex
	inProgress  int    // calls of Do that have not returned
	running     int    // rounds that have started and not ended
	next        *round // the round that has not started yet; nil if no query waits
	pausedUntil time.Time
}

type round struct {
	queries        []*nodev1.StreamsQuery
	seats          []*Seat // one for each query
	byQuery        map[string]*Seat
	started, ended chan struct{}
	batch          *batch // set before started is closed; nil if the round has none
}

// Seat is the entry of one query in a round. Identical queries share a Seat.
type Seat struct {
	round *round
	query *nodev1.StreamsQuery
	// parts holds each group's response to this query. It is complete once the round has ended, and empty if the round has failed.
	parts []Part
	// result and err are set before done is closed. Both stay nil if the first caller gave up or was refused because of overload.
	result *Result
	err    error
	done   chan struct{}
}

// Part is what one group returned for one query. If Response is nil, or has neither blocks nor labels, the query must call that group itself.
type Part struct {
	fanout.Part
	Response *nodev1.StreamsResponse
}

// New returns the rounds of a router.
func New(fanout *fanout.Fanout, background *tasks.Group) *Rounds {
	return &Rounds{
		fanout: fanout, background: background,
		queries: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_shared_queries_total",
			Help: "Queries that joined a shared round of calls to the groups with streams, by outcome: served, " +
				"alone (the query had to call some groups itself) or identical (it got the result of another query).",
		}, []string{"outcome"}),
		sizes: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "skerry_router_shared_round_queries", Help: "Distinct queries in one shared round of calls to the groups with streams.",
			Buckets: prometheus.ExponentialBuckets(1, 2, 7),
		}),
		batched: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_batched_reads_total",
			Help: "Reads of one group for one query that shared a call to a node, by outcome: served, or alone (the read had to be sent again).",
		}, []string{"outcome"}),
	}
}

// Collectors returns the package's metrics.
func (r *Rounds) Collectors() []prometheus.Collector {
	return []prometheus.Collector{r.queries, r.sizes, r.batched}
}

// Do returns the result of a query. It calls read, unless it can reuse the result of an identical query. If read gets a Seat, it must get the responses of the
// groups with streams from Seat.Collect. If the Seat is nil, read calls all groups itself.
func (r *Rounds) Do(ctx context.Context, query *nodev1.StreamsQuery, read func(*Seat) (*Result, error)) (*Result, error) {
	seat, first := r.join(query)
	defer r.leave()
	if seat == nil {
		return read(nil)
	}
	if !first {
		if err := await(ctx, seat.done); err != nil {
			return nil, err
		}
		if seat.err != nil {
			return nil, seat.err
		}
		if seat.result == nil || !wirecodec.ShareOf(ctx).TryTake(int64(seat.result.Bytes)) {
			return read(nil) // Invariant Independent: this caller may have a later deadline than the first one
		}
		r.queries.WithLabelValues("identical").Inc()
		return seat.result, nil
	}
	defer close(seat.done)
	// Invariant Fresh: identical queries may join until the round starts. Reading before that could miss writes that preceded those queries.
	if err := await(ctx, seat.round.started); err != nil {
		return nil, err
	}
	result, err := read(seat)
	if code := status.Code(err); code != codes.Canceled && code != codes.DeadlineExceeded && !fanout.IsOverload(err) && ctx.Err() == nil {
		seat.result, seat.err = result, err
	}
	return result, err
}

// Collect waits for the end of the round, and passes each group's response to take. It returns the spans that are still to be read.
func (s *Seat) Collect(ctx context.Context, take func(Part) error) (alone []fanout.Span, err error) {
	if err := await(ctx, s.round.ended); err != nil {
		return nil, err
	}
	if len(s.parts) == 0 {
		return []fanout.Span{fanout.AllStreams()}, nil
	}
	for _, p := range s.parts {
		if p.isAlone() {
			alone = append(alone, p.Spans()...)
		} else if err := take(p); err != nil {
			return nil, err
		}
	}
	return alone, nil
}

func (p Part) isAlone() bool { return isAlone(p.Response) }

func isAlone(response *nodev1.StreamsResponse) bool {
	return response.GetBlocks() == nil && response.GetLabels() == nil
}

func await(ctx context.Context, closed <-chan struct{}) error {
	select {
	case <-closed:
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// join adds a query to the next round, and reports whether no identical query has joined before it. The Seat is nil if the query is too large, if sharing is
// paused, or if the router is idle: no other query is in progress, and no round is running or has just ended.
func (r *Rounds) join(query *nodev1.StreamsQuery) (seat *Seat, first bool) {
	key, err := query.MarshalVT()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inProgress++
	if r.inProgress == 1 && r.running == 0 || err != nil || len(key) > maxQueryBytes || time.Now().Before(r.pausedUntil) {
		return nil, false
	}
	if r.next == nil {
		r.next = &round{byQuery: map[string]*Seat{}, started: make(chan struct{}), ended: make(chan struct{})}
	}
	next := r.next
	if seat := next.byQuery[string(key)]; seat != nil {
		return seat, false
	}
	seat = &Seat{round: next, query: query, done: make(chan struct{})}
	next.byQuery[string(key)], next.queries, next.seats = seat, append(next.queries, query), append(next.seats, seat)
	if r.running == 0 || len(next.queries) == nodev1.MaxStreamsQueries {
		r.next = nil
		if !r.background.Start(func(ctx context.Context) { r.runFrom(ctx, next) }) {
			close(next.started)
			close(next.ended)
			return seat, true
		}
		r.running++
	}
	return seat, true
}

func (r *Rounds) leave() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inProgress--
}

// runFrom runs a round, and then further rounds until no query waits.
func (r *Rounds) runFrom(ctx context.Context, current *round) {
	for pause := time.Duration(0); current != nil; {
		if pause == 0 {
			current.batch = r.newBatch(current)
		}
		close(current.started)
		began := time.Now()
		if pause > 0 { // skip this round, because its queries have already waited for one that went badly
			pause = 0
			r.queries.WithLabelValues("alone").Add(float64(len(current.seats)))
		} else {
			pause = r.run(ctx, current)
		}
		r.mu.Lock()
		if until := time.Now().Add(pause); pause > 0 && until.After(r.pausedUntil) {
			r.pausedUntil = until
		}
		r.mu.Unlock()
		close(current.ended)
		if groups := len(current.seats[0].parts); groups > 2 && len(current.seats) > 1 {
			leaveGap(min(time.Since(began), time.Duration(groups-2)*gapPerGroup, longestGap))
		}
		r.mu.Lock()
		if current, r.next = r.next, nil; current == nil {
			r.running--
		}
		r.mu.Unlock()
	}
}

func leaveGap(left time.Duration) {
	for began := time.Now(); left > 0 && time.Since(began) < gapTimeout; left -= gapStep {
		time.Sleep(min(left, gapStep))
	}
}

// run calls the groups and passes each query its responses. It returns how long sharing should pause.
func (r *Rounds) run(ctx context.Context, current *round) (pause time.Duration) {
	var mu sync.Mutex
	ask := func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
		response, err := current.batch.askStreams(ctx, node, p, current.queries)
		older := status.Code(err) == codes.Unimplemented
		if err != nil && !older {
			return nil, err
		}
		p.Received(response.SizeVT())
		return func() error {
			mu.Lock()
			defer mu.Unlock()
			if older {
				pause = longPause
			}
			for i, seat := range current.seats {
				part := Part{Part: p}
				if i < len(response.GetResponses()) {
					part.Response = response.GetResponses()[i]
				}
				seat.parts = append(seat.parts, part)
			}
			return nil
		}, nil
	}
	// The round uses a shorter timeout than the fanout's, so that a slow round does not count as a failed request. Its queries then call the groups
	// themselves.
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := r.fanout.Guard(fanout.QueryStreamsCall.Name, func() error {
		return r.fanout.Run(limited, fanout.QueryStreamsCall, 2*timeout, []fanout.Span{fanout.AllStreams()}, ask)
	})
	alone := 0
	for _, seat := range current.seats {
		if err != nil {
			seat.parts = nil
		}
		if err != nil || slices.ContainsFunc(seat.parts, Part.isAlone) {
			alone++
		}
	}
	r.sizes.Observe(float64(len(current.seats)))
	r.queries.WithLabelValues("alone").Add(float64(alone))
	r.queries.WithLabelValues("served").Add(float64(len(current.seats) - alone))
	if 2*alone > len(current.seats) {
		pause = max(pause, shortPause)
	}
	return pause
}
