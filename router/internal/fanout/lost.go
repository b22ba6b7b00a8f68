package fanout

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
)

// This file decides which groups are lost. See "Lost groups" in router/DESIGN.md.
//
//	healthy ── a call fails ──► silent ── lostAfter passes ──► lost
//	   ▲                          │                             │
//	   └──────────────────────────┴─────────────────────────────┘
//	         a call succeeds, or a voter knows a leader

const (
	// lostAfter is ten times as long as an election, and three times as long as the restart of a node.
	lostAfter = 10 * time.Second
	// silentPace is the pause between two status calls to the nodes of silent and lost groups.
	silentPace = 250 * time.Millisecond
)

// silence is the state of a group that has failed a call, and has shown no leader since.
type silence struct {
	since time.Time
	lost  bool
}

// LostError fails a call that needs a lost group.
type LostError struct {
	Group uint64
	// Since is when the group began to fail this router's calls.
	Since time.Time
}

func (e *LostError) Error() string {
	return fmt.Sprintf("group %d has no quorum: no replica that this router reaches has known a leader for %s; see: skerry doctor",
		e.Group, time.Since(e.Since).Round(time.Second))
}

// GRPCStatus returns UNAVAILABLE, so that clients try another router.
func (e *LostError) GRPCStatus() *status.Status { return status.New(codes.Unavailable, e.Error()) }

// AsLost returns the LostError that has failed a call, or nil.
func AsLost(err error) *LostError {
	lost, _ := errors.AsType[*LostError](err)
	return lost
}

// LostStreams divides all streams into the spans of groups that are not lost, and the parts of those that are.
func (f *Fanout) LostStreams() (rest []Span, lost []Part) {
	m := f.Source.Map()
	if m == nil || f.replicas.lostGroups.Load() == 0 {
		return []Span{AllStreams()}, nil
	}
	for _, p := range Cover(m, []Span{AllStreams()}) {
		if f.replicas.checkLost(p) == nil {
			rest = append(rest, p.Spans()...)
		} else {
			lost = append(lost, p)
		}
	}
	return rest, lost
}

// checkLost returns a LostError if one of the parts belongs to a lost group.
func (r *replicas) checkLost(parts ...Part) error {
	if r.lostGroups.Load() == 0 {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range parts {
		if s := r.silent[p.Group]; s.lost {
			return &LostError{Group: p.Group, Since: s.since}
		}
	}
	return nil
}

// watchSilent asks the nodes of silent groups for their leaders, until no group is silent. Each node gets one call at a
// time, however many of its groups are silent.
func (r *replicas) watchSilent(ctx context.Context) {
	for backoff.Wait(ctx, silentPace) == nil && r.reviewSilent() {
	}
}

// reviewSilent marks groups as lost, and starts status calls. It reports whether any group is still silent.
func (r *replicas) reviewSilent() bool {
	m := r.source.Map()
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, s := range r.silent {
		if m.Group(id) == nil {
			r.endSilence(id)
			continue
		}
		if !s.lost && time.Since(s.since) >= lostAfter {
			r.silent[id] = silence{since: s.since, lost: true}
			r.lostGroups.Add(1)
			r.log.Warn("a group has no quorum, so calls that need it fail at once", zap.Uint64("group", id))
		}
		for _, replica := range askable(m.Group(id)) {
			r.learn(m, replica.GetNodeId())
		}
	}
	r.watching = len(r.silent) > 0
	return r.watching
}

// The methods below require the lock.

// startSilence notes that a group has failed a call. No client's call needs the directory, so it is not watched.
func (r *replicas) startSilence(group uint64) {
	if _, known := r.silent[group]; known || group == clusterv1.DirectoryGroup {
		return
	}
	r.silent[group] = silence{since: time.Now()}
	if !r.watching {
		r.watching = r.background.Start(r.watchSilent)
	}
}

func (r *replicas) endSilence(group uint64) {
	if s := r.silent[group]; s.lost {
		r.lostGroups.Add(-1)
		r.log.Info("a group has a quorum again, or has left the map", zap.Uint64("group", group),
			zap.Duration("after", time.Since(s.since)))
	}
	delete(r.silent, group)
}
