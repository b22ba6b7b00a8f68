package fanout

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// timedOut is the outcome of an attempt that was given up for another one.
	timedOut = "timeout"
	// The shortest bounds of one attempt: an answer must be possible under load.
	shortestWrite = 300 * time.Millisecond
	shortestRead  = time.Second
	// What is left of a budget that is not worth another attempt.
	tooLate = 5 * time.Millisecond
)

// attempt says how the next try of a part begins.
type attempt struct {
	again    string   // the replica to ask once more
	tried    []string // replicas of the part's group that failed, this turn
	timeouts int      // attempts that were given up
}

// bound is how long one attempt may take: a replica that hangs costs a fraction
// of the budget. The fraction doubles with every attempt that was given up: if
// the next replica is as slow it is not the replica's fault, and asking ever more
// of them would only add load. Writes to a busy group get longer, see giveUps. 0 means no bound.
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

// firstBound is the bound of a request's first attempts.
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

// try sends a part's call to one replica, or to a second one if the first is
// slow, takes the answer in, and returns which node it was.
func (j *job) try(ctx context.Context, m *clusterv1.Map, p Part, a attempt) (string, error) {
	if err := j.enter(ctx); err != nil {
		return "", err
	}
	node, ok := j.replicas.choose(m, m.Group(p.Group), j.call, a)
	if !ok {
		j.leave()
		return "", j.judged(status.Error(codes.Unavailable, "no replica is known"))
	}
	bound := j.bound(ctx, p.Group, len(askable(m.Group(p.Group))), a.timeouts)
	var r result
	if j.call.hedged() && len(askable(m.Group(p.Group))) > 1 {
		r = j.hedge(ctx, m, p, node, a, bound)
	} else {
		r = j.send(ctx, m, p, node, bound)
		j.leave()
	}
	if r.err == nil && r.take != nil {
		r.err = r.take()
	}
	return r.node, j.judged(r.err)
}

// judged counts an attempt's end.
func (j *job) judged(err error) error {
	j.metrics.attempts.WithLabelValues(j.call.Name, judge(err).outcome).Inc()
	return err
}

// enter waits for a place among the request's calls.
func (j *job) enter(ctx context.Context) error {
	select {
	case j.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (j *job) leave() { <-j.slots }

// result is how one call ended.
type result struct {
	node string
	take Take
	err  error
	took time.Duration
}

// send calls one replica. With a bound that passes it returns a lateError.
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
	if bound > 0 {
		limited, cancel = context.WithTimeout(ctx, bound)
	}
	defer cancel()
	limited, span := j.tracing.call(limited, j.call.Name, p.Group, node)
	r.take, r.err = j.ask(limited, client, p)
	r.took = time.Since(start)
	if r.err != nil {
		r.take = nil
	} else if j.call.toLeader() {
		j.giveUps.took(groupCall{p.Group, j.call.Name}, r.took)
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

// late tells whether a call ended because its attempt's time was over, or the
// node's, and the request's is not.
func (j *job) late(ctx context.Context, bound time.Duration, err error) bool {
	code := nodeclient.AsStatus(err).Code()
	if err == nil || bound == 0 || code != codes.DeadlineExceeded && code != codes.Canceled {
		return false
	}
	deadline, limited := ctx.Deadline()
	return ctx.Err() == nil && (!limited || time.Until(deadline) > tooLate)
}

// hedge calls a replica, and another one if that is slow; the first success
// counts, and the other call is cancelled. The caller has entered for one call.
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
			growStack(0)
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
			if second = j.second(m, p, first, a); second != "" {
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
			if flying == 0 || v.action != elsewhere && v.action != relieve {
				return r
			}
			// The other one may do better.
			if _ = j.judged(r.err); v.action == elsewhere {
				j.replicas.failed(m, j.call, p.Group, r.node, r.err)
			}
		}
	}
}

// growStack gives a new goroutine the stack that a read needs, while the stack has few frames. Otherwise it grows two or
// three times deep inside gRPC or Pebble, and each time the runtime adjusts every frame.
//
//go:noinline
func growStack(at int) byte {
	var frame [16 << 10]byte
	return frame[at]
}

// second chooses another replica for a slow call, or none, and enters for it.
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

// hedgeEnded counts how a hedge ended. A first replica that was overtaken by far is
// left alone.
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
