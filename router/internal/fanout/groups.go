package fanout

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

// Group sends a call to the group with the given id, regardless of the ranges that the group owns. It tries each replica at most once. If the callback again
// is not nil, the next replica is tried only after errors for which again returns true.
func (f *Fanout) Group(ctx context.Context, call Call, id uint64, slots chan struct{}, again func(error) bool, ask Ask) (err error) {
	defer f.background.Recover(panicText, call.Name, &err)
	j := &job{Fanout: f, call: call, ask: ask, slots: slots}
	m, err := f.Source.Await(ctx)
	if err != nil {
		return &spentError{err}
	}
	// Other calls go on, because the survivors of a lost group can still tell operators something.
	if err := f.replicas.checkLost(Part{Group: id}); err != nil && call.leaderOnly() {
		return err
	}
	var tried []string
	for {
		node, err := j.try(ctx, m, Part{Group: id}, attempt{tried: tried})
		v := judge(err)
		if v.action == accept {
			j.replicas.answered(call, id, node)
			return nil
		}
		if v.action == elsewhere || nodeclient.AsStatus(err).Code() == codes.DeadlineExceeded {
			j.replicas.failed(m, j.call, id, node, err)
		}
		tried = append(tried, node)
		if v.action != elsewhere || again != nil && !again(err) || len(tried) >= len(askable(m.Group(id))) || ctx.Err() != nil {
			return fmt.Errorf("group %d: %w", id, err)
		}
	}
}

// directoryBound is the timeout of the first attempt of a call to the directory; see job.bound.
const directoryBound = 2 * time.Second

// Directory sends a call to the directory's leader. It retries, so the call must be idempotent. If the leader refuses the call, its
// status code and message are returned unchanged, because an operator will read them.
func (f *Fanout) Directory(ctx context.Context, call Call, budget time.Duration, ask Ask) (err error) {
	inner, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	defer f.background.Recover(panicText, call.Name, &err)
	j := &job{Fanout: f, call: call, ask: ask, slots: make(chan struct{}, 1), first: directoryBound}
	err = j.lead(inner, clusterv1.DirectoryGroup)
	s := nodeclient.AsStatus(err)
	if errors.As(err, new(*spentError)) || s.Code() == codes.Canceled || s.Code() == codes.DeadlineExceeded {
		return f.Ended(ctx, inner, call.Name, err)
	}
	return status.Error(s.Code(), s.Message()) // nil if the code is OK
}

// lead tries the replicas of a group until its leader responds.
func (j *job) lead(ctx context.Context, group uint64) error {
	var (
		next   attempt
		pauses backoff.Backoff
	)
	for {
		m, err := j.Source.Await(ctx)
		if err != nil {
			return &spentError{err}
		}
		p := Part{Group: group}
		node, err := j.try(ctx, m, p, next)
		pause := pauses.Retry
		switch v := judge(err); v.action {
		case accept:
			j.replicas.answered(j.call, group, node)
			return nil
		case surface:
			return err
		case backOffOverload:
			pause = pauses.Overload
		default:
			j.replicas.failed(m, j.call, group, node, err)
			if v.outcome == timedOut {
				next.timeouts++
			}
			next.tried = append(next.tried, node)
			if len(next.tried) >= len(m.Group(group).GetReplicas()) {
				next.tried = nil
				j.Source.RefreshSoon()
			}
		}
		if err := j.pause(ctx, p, err, pause); err != nil {
			return err
		}
	}
}

// Guard turns a panic into an error.
func (f *Fanout) Guard(name string, do func() error) (err error) {
	defer f.background.Recover(panicText, name, &err)
	return do()
}

// Node makes one call to a specific node, without retries.
func (f *Fanout) Node(ctx context.Context, node *clusterv1.Node, name string, call func(context.Context, nodev1.NodeServiceClient) error) error {
	return f.Guard(name, func() error {
		client, err := nodeclient.Of(f.nodes, f.Source.Map(), node)
		if err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
		return call(ctx, client)
	})
}

// Owners returns the groups that own ranges.
func Owners(m *clusterv1.Map) []uint64 {
	found := map[uint64]bool{}
	for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM} {
		for _, r := range m.Ranges(keyspace) {
			found[r.GetGroupId()] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}
