package fanout

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/stack"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// timedOut is the outcome of an attempt that was abandoned so that another replica could be tried.
	timedOut = "timeout"
	// These are the minimum timeouts of one attempt. They are long enough for a node under load to respond.
	shortestWrite = 300 * time.Millisecond
	shortestRead  = time.Second
	// tooLate is the least time that a request must have left for another attempt to be worthwhile.
	tooLate = 5 * time.Millisecond
)

// attempt is the retry state of one Part of a request. It decides which replica is called next.
type attempt struct {
	again    string   // the replica to call again, if any
	tried    []string // replicas that have failed in this pass over the group
	timeouts int      // number of attempts that timed out
}

// bound returns the timeout of one attempt, or 0 for none. The timeout keeps a hanging replica from using up all of the request's time.
// The second attempt gets twice the timeout of the first. After two timeouts, attempts get no timeout of their own: if other replicas
// are slow too, more attempts would only add load. Writes to a busy group get more time; see the type giveUps.
func (j *job) bound(ctx context.Context, group uint64, replicas, timeouts int) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok || j.first == 0 || replicas < 2 || timeouts >= 2 {
		return 0
	}
	bound := j.first << timeouts
	if j.call.toLeader() {
		bound = j.giveUps.after(groupCall{group, j.call.Name}, bound)
	}
	if time.Until(deadline) < bound+tooLate {
		return 0
	}
	return bound
}

// firstBound returns the timeout of a request's first attempt, or 0 for none.
func firstBound(ctx context.Context, call Call) time.Duration {
	deadline, ok := ctx.Deadline()
	switch {
	case !ok || call.once:
		return 0
	case call.toLeader():
		return max(shortestWrite, time.Until(deadline)/5)
	default:
		return max(shortestRead, time.Until(deadline)/3)
	}
}

// try sends the call for one Part to one replica. If the call is a read and is slow, try also sends it to a second replica (a hedge). It
// stores the response and returns the node that responded.
func (j *job) try(ctx context.Context, m *clusterv1.Map, p Part, a attempt) (string, error) {
	if err := j.enter(ctx); err != nil {
		return "", err
	}
	node, ok := j.replicas.choose(m, m.Group(p.Group), j.call, a)
	if !ok {
		j.leave()
		return "", j.judged(status.Error(codes.Unavailable, "the router knows of no replica of the group"))
	}
	bound := j.bound(ctx, p.Group, len(askable(m.Group(p.Group))), a.timeouts)
	var r result
	if j.call.hedged() && !j.call.once && len(askable(m.Group(p.Group))) > 1 {
		r = j.hedge(ctx, m, p, node, a, bound)
	} else {
		if j.call.hedged() {
			stack.Grow()
		}
		r = j.send(ctx, m, p, node, bound)
		j.leave()
	}
	if r.err == nil && r.take != nil {
		r.err = r.take()
	}
	return r.node, j.judged(r.err)
}

// judged counts the outcome of an attempt in the metrics, and returns err unchanged.
func (j *job) judged(err error) error {
	j.metrics.attempts.WithLabelValues(j.call.Name, judge(err).outcome).Inc()
	return err
}

// enter waits until the request is below its limit of concurrent calls, and takes a slot.
func (j *job) enter(ctx context.Context) error {
	select {
	case j.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (j *job) leave() { <-j.slots }

type result struct {
	node string
	take Take
	err  error
	took time.Duration
}

// send calls one replica. If the attempt's timeout (bound) expires, the result holds a lateError.
func (j *job) send(ctx context.Context, m *clusterv1.Map, p Part, node string, bound time.Duration) (r result) {
	r.node = node
	client, err := nodeclient.ByID(j.nodes, m, node)
	if err != nil {
		r.err = status.Errorf(codes.Unavailable, "node %s: %v", node, err)
		return r
	}
	if j.call.hedged() {
		p.received = j.metrics.received.WithLabelValues(m.Node(node).GetZone())
	}
	calls := j.replicas.underWay(node)
	calls.Add(1)
	defer calls.Add(-1)
	start := time.Now()
	limited, cancel := ctx, context.CancelFunc(func() {})
	if bound > 0 && j.call.toLeader() {
		limited, cancel = j.giveUps.afterSilence(ctx, replicaCall{groupCall{p.Group, j.call.Name}, node}, bound)
	} else if bound > 0 {
		limited, cancel = context.WithTimeout(ctx, bound)
	}
	defer cancel()
	limited, span := j.tracing.call(limited, j.call.Name, p.Group, node)
	r.take, r.err = j.ask(limited, client, p)
	r.took = time.Since(start)
	if r.err != nil {
		r.take = nil
	} else if j.call.toLeader() {
		j.giveUps.took(groupCall{p.Group, j.call.Name}, node, r.took)
	}
	if j.late(ctx, bound, r.err) {
		r.err = &lateError{node, r.took}
		if j.call.toLeader() {
			j.giveUps.spend()
		}
	}
	j.cost.called(p.Group, node, r.took)
	j.tracing.endCall(span, r.err)
	return r
}

// late reports whether a call timed out, at the router or at the node, while the request still has time for another attempt.
func (j *job) late(ctx context.Context, bound time.Duration, err error) bool {
	code := nodeclient.AsStatus(err).Code()
	if err == nil || bound == 0 || code != codes.DeadlineExceeded && code != codes.Canceled {
		return false
	}
	deadline, limited := ctx.Deadline()
	return ctx.Err() == nil && (!limited || time.Until(deadline) > tooLate)
}

// hedge calls a replica, and also a second one if the first is slow. The first success is used, and the other call is cancelled. The
// caller must hold one slot of the semaphore job.slots.
func (j *job) hedge(ctx context.Context, m *clusterv1.Map, p Part, first string, a attempt, bound time.Duration) result {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := time.Now()
	results := make(chan result, 2)
	launch := func(node string, bound time.Duration) {
		go func() {
			r := result{node: node}
			defer func() { results <- r }()
			defer j.leave()
			defer j.background.Recover(panicText, j.call.Name, &r.err)
			stack.Grow()
			r = j.send(ctx, m, p, node, bound)
		}()
	}
	launch(first, bound)
	timer := time.NewTimer(j.hedges.delay(j.call.Name))
	defer timer.Stop()
	second, flying := "", 1
	for {
		select {
		case <-timer.C:
			second = j.second(m, p, first, a)
			if second != "" {
				flying++
				launch(second, bound)
			}
		case r := <-results:
			flying--
			if r.err == nil {
				j.hedges.took(j.call.Name, time.Since(start))
				j.hedgeEnded(m, p, first, second, r, time.Since(start), flying > 0)
				return r
			}
			v := judge(r.err)
			if flying == 0 || v.action != elsewhere && v.action != backOffOverload {
				return r
			}
			// Keep waiting, because the other of the two calls is still in flight and may succeed.
			_ = j.judged(r.err)
			if v.action == elsewhere {
				j.replicas.failed(m, j.call, p.Group, r.node, r.err)
			}
		}
	}
}

// second chooses the replica for a hedge, which is a duplicate of a slow call, and takes a semaphore slot for it. It returns "" if there is no other healthy
// replica, no free slot, or the rate limit for hedges is reached.
func (j *job) second(m *clusterv1.Map, p Part, first string, a attempt) string {
	node := j.replicas.another(m.Group(p.Group), first, a.tried)
	if node == "" {
		return ""
	}
	select {
	case j.slots <- struct{}{}:
	default:
		return ""
	}
	if !j.hedges.allow() {
		j.leave()
		j.metrics.hedges.WithLabelValues(j.call.Name, "refused").Inc()
		return ""
	}
	return node
}

// hedgeEnded counts the outcome of a hedge. If the hedge was much faster, the first replica is avoided for a while.
func (j *job) hedgeEnded(m *clusterv1.Map, p Part, first, second string, won result, elapsed time.Duration, open bool) {
	switch {
	case second == "":
		return
	case won.node != second:
		j.metrics.hedges.WithLabelValues(j.call.Name, "lost").Inc()
		return
	}
	j.metrics.hedges.WithLabelValues(j.call.Name, "won").Inc()
	if open && won.took*2 < elapsed {
		j.replicas.overtaken(m, p.Group, first)
	}
}
