package membership

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// readiness remembers whether the node has been ready since it started.
type readiness struct {
	mu         sync.Mutex
	once       bool
	leaderless time.Time // the time since which no group of this node has had a leader; zero if any group has one
	// stopped has the groups that have stopped on other nodes; see watchStoppedGroups.
	stopped map[uint64]bool
}

const (
	// cutOff is how long a node may see no leader in any group before it counts as cut off. Elections take less time.
	cutOff = 10 * time.Second
)

// Phase returns the node's current activity as one word.
func (m *Member) Phase() string {
	switch {
	case m.life.Err() != nil || m.stopping.Load():
		return phaseStopping
	case m.cluster.ClusterID() == "":
		return phaseWaiting
	case m.Ready() != nil:
		return phaseStarting
	}
	return phaseServing
}

// Ready returns nil if the node is serving: it has a map, and its replicas have caught up since it started. Otherwise the error
// explains to an operator what is missing.
//
// After the first catch-up, the node stays ready if some groups lack a leader or other nodes are down, unless it sees no leader at
// all. Permanently stopped replicas and groups are ignored, because the node's other groups still serve.
func (m *Member) Ready() error {
	switch {
	case m.closed.Load() || m.stopping.Load():
		return fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady)
	case m.cluster.ClusterID() == "":
		return fmt.Errorf("%w: waiting for a cluster: %w", fault.ErrNotReady, m.joiner.waiting())
	case m.host.Suspended():
		return fmt.Errorf("%w: the disk is full: replicas are stopped until there is space", fault.ErrNotReady)
	case m.cluster.Map() == nil:
		return fmt.Errorf("%w: the node has no range map yet: no other node of the cluster responds", fault.ErrNotReady)
	}
	return m.judge()
}

// waiting explains why the node has no cluster yet. If a cluster exists, the text must not suggest creating another one.
func (j *joiner) waiting() error {
	fault := j.attempts.last()
	if outside, ok := errors.AsType[*outsideError](fault); ok {
		return outside
	}
	return fmt.Errorf("set -join to join an existing cluster, or create a cluster with %s%s", shell.Command("init"), because(fault))
}

func (m *Member) judge() error {
	r := &m.readiness
	r.mu.Lock()
	defer r.mu.Unlock()
	groups := m.host.Replicas()
	led := slices.ContainsFunc(groups, (*raft.Replica).HasLeader)
	if !r.once {
		directoryStopped := r.stopped[clusterv1.DirectoryGroup] || m.Stopped(clusterv1.DirectoryGroup) != nil
		if !m.registered.Load() && !directoryStopped {
			return fmt.Errorf("%w: the cluster does not know yet that the node is back%s", fault.ErrNotReady, because(m.joiner.attempts.last()))
		}
		for _, absent := range m.reconciler.absent() {
			if absent.GetFailure() == nil {
				return fmt.Errorf("%w: the replica of group %d does not run: %s", fault.ErrNotReady, absent.GetGroupId(), absent.GetError())
			}
		}
		for _, g := range groups {
			if reason, behind := g.Behind(); behind && !r.stopped[g.GroupID] && m.Stopped(g.GroupID) == nil {
				if refused := m.host.GivenUp(g.GroupID); refused != nil {
					reason = refused
				}
				return fmt.Errorf("%w: the replica of group %d has not caught up%s", fault.ErrNotReady, g.GroupID, because(reason))
			}
		}
		err := m.checkTakenOver()
		if err != nil {
			return err
		}
		r.once = true
	}
	if led || len(groups) == 0 {
		r.leaderless = time.Time{}
		return nil
	}
	if r.leaderless.IsZero() {
		r.leaderless = time.Now()
	}
	if leaderless := time.Since(r.leaderless); leaderless > m.host.Stretch(cutOff) {
		return fmt.Errorf("%w: no group has had a leader for %s: the node is cut off, or a majority of the nodes is down", fault.ErrNotReady,
			leaderless.Round(time.Second))
	}
	return nil
}

// checkTakenOver keeps a replacement node unready until the replicas of the replaced node have been recreated. A rolling restart stops
// the next node as soon as this node is ready, and a group that still lacks a voter would then lose its quorum.
func (m *Member) checkTakenOver() error {
	known := m.cluster.Map()
	self := known.Node(m.cluster.ID())
	for _, replaced := range known.Proto().Replaced(self) {
		for _, group := range known.Proto().GetGroups() {
			if group.ReplicaOn(replaced.GetNodeId()) != nil {
				return fmt.Errorf("%w: this node has taken the place of node %s, whose replica of group %d has not been recreated yet; see: skerry operations",
					fault.ErrNotReady, replaced.GetNodeId(), group.GetGroupId())
			}
		}
	}
	return nil
}

// Joined returns an error while the node may be the replacement of a machine whose replicas have not been recreated.
func (m *Member) Joined() error {
	known, obstacle := m.cluster.Map(), m.readyObstacle.Load()
	if known == nil {
		return nil
	}
	self := known.Node(m.cluster.ID())
	switch {
	case self != nil && self.GetJoinedAt() <= known.Proto().GetCluster().GetCreatedAt():
		return nil
	case obstacle == nil && (self.GetBoots() <= 1 || m.registered.Load()):
		// A replacement may have restarted during its wait. Only a node that starts without a directory gets no response.
		return fmt.Errorf("%w: the directory group's leader has not responded to this node yet", fault.ErrNotReady)
	case obstacle != nil && *obstacle != "":
		return fmt.Errorf("%w: the cluster cannot spare another node yet: %s", fault.ErrNotReady, *obstacle)
	}
	return nil
}

// attempts holds the error of the last attempt to join a cluster or to register with it.
type attempts struct {
	mu    sync.Mutex
	fault error
}

// note records the result of an attempt; nil means success.
func (a *attempts) note(fault error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fault = fault
}

func (a *attempts) last() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.fault
}

func because(fault error) string {
	if fault == nil {
		return ""
	}
	return " (" + strings.ReplaceAll(status.Convert(fault).Message(), "\n", "; ") + ")"
}
