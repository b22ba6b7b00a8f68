package router

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/router/internal/fanout"
)

// After nodes refuse a query because of overload, the router itself refuses the same query for a while. Clients retry each refusal
// up to 50 times within seconds. If every retry reached the nodes, the nodes would spend more work on refusals than on responses.
//
//	query ─► refused a moment ago? ── no ─► nodes ─► overloaded? ─► other replicas, at once
//	              └ yes: UNAVAILABLE                     └ after half a second: UNAVAILABLE
const (
	// overloadLasts is how long the router keeps refusing a query. During that period it lets an occasional retry through to the nodes,
	// and overloadTries is the interval between these retries. Such a retry takes less time than overloadLasts. So if the nodes refuse
	// it, the period is extended before it ends.
	overloadLasts = 3 * time.Second
	overloadTries = 100 * time.Millisecond
	// overloadsMax limits how many refused queries are remembered.
	overloadsMax = 10_000
)

// overloads remembers the queries that were recently refused because of overload.
type overloads struct {
	seed maphash.Seed

	mu   sync.Mutex
	last map[uint64]refusal
	// swept is when expired entries were last removed. Removing them scans the whole map, so it is not done on every refusal.
	swept time.Time
}

type refusal struct{ until, try time.Time }

func newOverloads() *overloads {
	return &overloads{seed: maphash.MakeSeed(), last: map[uint64]refusal{}}
}

// queryKey returns a hash that identifies a query and its retries.
func (o *overloads) queryKey(call string, request queryRequest) uint64 {
	var h maphash.Hash
	h.SetSeed(o.seed)
	for _, part := range slices.Concat([]string{call, request.GetQuery()}, request.GetTenantId(), []string{""}, request.GetLabels()) {
		maphash.WriteComparable(&h, part)
	}
	maphash.WriteComparable(&h, [2]int64{request.GetStartTime(), request.GetEndTime()})
	return h.Sum64()
}

// refuse returns an error if the query was recently refused and no retry is due yet.
func (o *overloads) refuse(queryKey uint64) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	last, refused := o.last[queryKey]
	if !refused || now.After(last.until) {
		return nil
	}
	if now.Before(last.try) {
		return fanout.Overloaded(status.Error(codes.Unavailable,
			"overloaded: the same query was refused a moment ago: try again later, or narrow the time range or the selector"))
	}
	last.try = now.Add(overloadTries)
	o.last[queryKey] = last
	return nil
}

// answered records that a retry of a refused query succeeded, and lets the next retry through at once. The query stays on the list
// of refused queries, because otherwise the retries of all refused clients would reach the nodes at the same time.
func (o *overloads) answered(queryKey uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if last, refused := o.last[queryKey]; refused {
		o.last[queryKey] = refusal{until: last.until}
	}
}

func (o *overloads) remember(queryKey uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if len(o.last) >= overloadsMax && now.Sub(o.swept) >= overloadTries {
		o.swept = now
		for queryKey, last := range o.last {
			if now.After(last.until) {
				delete(o.last, queryKey)
			}
		}
	}
	if last := o.last[queryKey]; !last.until.IsZero() || len(o.last) < overloadsMax {
		o.last[queryKey] = refusal{now.Add(overloadLasts), now.Add(overloadTries)}
	}
}
