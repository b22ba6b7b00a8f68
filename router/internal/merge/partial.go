package merge

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/skerrydb/skerry/router/internal/fanout"
)

// ReadPartly is like Read, but leaves out the streams of lost groups if the plan allows that. It returns the ids of
// these groups. The plan must read all streams.
//
// Invariant partial-is-a-subset: a stream is either read linearizably or not at all. What a survivor of the lost group
// holds is never used, because it may be old, and so double data or show deleted data.
func (r *Reader) ReadPartly(
	ctx context.Context, call fanout.Call, budget time.Duration, plan Plan, cost *fanout.Cost, into Collected, ask fanout.Ask,
) (leftOut []string, err error) {
	if !plan.Partial {
		return nil, r.Read(ctx, call, budget, plan, cost, into, ask)
	}
	deadline := time.Now().Add(budget)
	for {
		rest, lost := r.fanout.LostStreams()
		err := r.Read(ctx, call, time.Until(deadline), plan.without(lost, rest), cost, into, ask)
		if err == nil {
			return r.countPartial(call, lost), nil
		}
		// A group that was lost during the read is left out of the next one. Any other error is final.
		failed := fanout.AsLost(err)
		isFailed := func(p fanout.Part) bool { return failed != nil && p.Group == failed.Group }
		_, lostNow := r.fanout.LostStreams()
		if slices.ContainsFunc(lost, isFailed) || !slices.ContainsFunc(lostNow, isFailed) {
			return nil, err
		}
		into.reset()
	}
}

// without returns a plan that reads the given rest of the streams instead of all.
func (p Plan) without(lost []fanout.Part, rest []fanout.Span) Plan {
	if len(lost) == 0 {
		return p
	}
	isStreams := func(s fanout.Span) bool { return s == fanout.AllStreams() }
	p.Spans = append(slices.DeleteFunc(slices.Clone(p.Spans), isStreams), rest...)
	var omitted []fanout.Span
	for _, part := range lost {
		omitted = append(omitted, part.Spans()...)
	}
	p.omitted = newSpanSet(omitted)
	return p
}

func (r *Reader) countPartial(call fanout.Call, lost []fanout.Part) (groups []string) {
	for _, p := range lost {
		groups = append(groups, strconv.FormatUint(p.Group, 10))
	}
	if len(groups) > 0 {
		r.metrics.partial.WithLabelValues(call.Name).Inc()
	}
	return groups
}
