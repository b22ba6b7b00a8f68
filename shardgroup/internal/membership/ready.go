package membership

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// readiness remembers that the node was ready once.
type readiness struct {
	mu     sync.Mutex
	once   bool
	lonely time.Time // since when no group has a leader; zero if some have
	// Groups that have stopped on other nodes; see watchStoppedGroups.
	stopped map[uint64]bool
}

const (
	// A node without the leader of any group is cut off; elections take less.
	cutOff = 10 * time.Second
)

// Phase is what the node is doing, in a word.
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

// Ready returns nil if the node serves: it has a map, and its replicas have caught
// up since its start. Afterwards one replica that has no leader does not count,
// nor do nodes that are away: only a node that hears of no leader at all is cut
// off. Replicas and groups that have stopped for good do not count either, since the node's other groups serve.
// The error says what is missing, for people.
func (m *Member) Ready() error {
	switch {
	case m.closed.Load() || m.stopping.Load():
		return fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady)
	case m.cluster.ClusterID() == "":
		return fmt.Errorf("%w: waiting for a cluster: %w", fault.ErrNotReady, m.joiner.waiting())
	case m.host.Suspended():
		return fmt.Errorf("%w: the disk is full: replicas are stopped until there is space", fault.ErrNotReady)
	case m.cluster.Map() == nil:
		return fmt.Errorf("%w: no map yet: no other node of the cluster answers", fault.ErrNotReady)
	}
	return m.judge()
}

// waiting says what a node without a cluster waits for. Where there is one nobody must
// be led to found another.
func (j *joiner) waiting() error {
	fault := j.attempts.last()
	var outside *outsideError
	if errors.As(fault, &outside) {
		return outside
	}
	return fmt.Errorf("create one with skerry init, or join one with -join%s", because(fault))
}

func (m *Member) judge() error {
	r := &m.readiness
	r.mu.Lock()
	defer r.mu.Unlock()
	groups := m.host.Replicas()
	led := 0
	for _, g := range groups {
		if g.HasLeader() {
			led++
		}
	}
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
	if led > 0 || len(groups) == 0 {
		r.lonely = time.Time{}
		return nil
	}
	if r.lonely.IsZero() {
		r.lonely = time.Now()
	}
	if lonely := time.Since(r.lonely); lonely > cutOff {
		return fmt.Errorf("%w: no group has had a leader for %s: the node is cut off, or a majority of the nodes is away", fault.ErrNotReady, lonely.Round(time.Second))
	}
	return nil
}

// checkTakenOver keeps a node that has taken the place of another one unready until that one's replicas are made anew.
// Whoever restarts nodes goes on as soon as this one is ready, and a group that still lacks a voter would lose its quorum.
func (m *Member) checkTakenOver() error {
	known := m.cluster.Map()
	self := known.Node(m.cluster.ID())
	for _, replaced := range known.Proto().Replaced(self) {
		for _, group := range known.Proto().GetGroups() {
			if group.ReplicaOn(replaced.GetNodeId()) != nil {
				return fmt.Errorf("%w: this node has taken the place of node %s, whose replica of group %d is not made anew yet; see: skerry operations",
					fault.ErrNotReady, replaced.GetNodeId(), group.GetGroupId())
			}
		}
	}
	return nil
}

// attempts remember why the last one to join a cluster, or to register with it, failed.
type attempts struct {
	mu    sync.Mutex
	fault error
}

// note keeps why the node could not join or register; nil if it could.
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
