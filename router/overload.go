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

// What is too much is refused soon, and stays refused for a while: clients repeat each
// refusal up to 50 times, within seconds, and were each repeat to reach the nodes, these would
// do more for refusals than for answers.
//
//	question ─► refused a moment ago? ── no ─► nodes ─► overloaded? ─► other replicas, at once
//	                  └ yes: UNAVAILABLE                     └ after half a second: UNAVAILABLE
const (
	// How long a question that was refused is refused again; but now and then one may try.
	// It outlasts a try, which may end in the next refusal.
	overloadLasts = 3 * time.Second
	overloadTries = 100 * time.Millisecond
	// Questions that are remembered at a time.
	overloadsMax = 10_000
)

// overloads remembers questions that were refused.
type overloads struct {
	seed maphash.Seed

	mu   sync.Mutex
	last map[uint64]refusal
	// When old ones were last looked for: that walks over all, so not each refusal may do it.
	swept time.Time
}

type refusal struct{ until, try time.Time }

func newOverloads() *overloads {
	return &overloads{seed: maphash.MakeSeed(), last: map[uint64]refusal{}}
}

// question identifies a request of a call.
func (o *overloads) question(call string, request queryRequest) uint64 {
	var h maphash.Hash
	h.SetSeed(o.seed)
	for _, part := range slices.Concat([]string{call, request.GetQuery()}, request.GetTenantId(), []string{""}, request.GetLabels()) {
		maphash.WriteComparable(&h, part)
	}
	maphash.WriteComparable(&h, [2]int64{request.GetStartTime(), request.GetEndTime()})
	return h.Sum64()
}

// refuse returns an error while the question is refused.
func (o *overloads) refuse(question uint64) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	last, refused := o.last[question]
	if !refused || now.After(last.until) {
		return nil
	}
	if now.Before(last.try) {
		return fanout.Overloaded(status.Error(codes.Unavailable, "overloaded: the same question was refused a moment ago: try again later, or narrow the time range or the selector"))
	}
	last.try = now.Add(overloadTries)
	o.last[question] = last
	return nil
}

// answered lets one more try. It does not end the refusals: all who were refused would come at once.
func (o *overloads) answered(question uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if last, refused := o.last[question]; refused {
		o.last[question] = refusal{until: last.until}
	}
}

func (o *overloads) remember(question uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if len(o.last) >= overloadsMax && now.Sub(o.swept) >= overloadTries {
		o.swept = now
		for question, last := range o.last {
			if now.After(last.until) {
				delete(o.last, question)
			}
		}
	}
	if last := o.last[question]; !last.until.IsZero() || len(o.last) < overloadsMax {
		o.last[question] = refusal{now.Add(overloadLasts), now.Add(overloadTries)}
	}
}
