package raft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// catchUpRetry is the first pause between attempts while a group elects a leader. It doubles with each attempt.
	catchUpRetry    = 20 * time.Millisecond
	catchUpRetryMax = time.Second
	// catchUpWarnAfter is how long a replica may take to catch up before a warning is logged. Elections take less.
	catchUpWarnAfter = 10 * time.Second
)

var errAwaitsFirstMap = errors.New("waits for a node that has the cluster's first range map")

// catchUp runs once after each start of a replica. It initializes a new group with its cluster id and group id, and waits until the replica has caught up. It
// retries until it succeeds or the replica stops. Repeating it, also on other replicas, is harmless.
func (h *Host) catchUp(ctx context.Context, g *Replica, record *clusterv1.Group) {
	began, told := time.Now(), false
	for wait := catchUpRetry; ctx.Err() == nil; wait = min(2*wait, catchUpRetryMax) {
		attempt, cancel := context.WithTimeout(ctx, g.Stretch(ProposalTimeout))
		err := h.identify(attempt, g, record)
		cancel()
		if err == nil {
			g.caughtUp.Store(true)
			g.catchUpErr.Store(nil)
			if told {
				h.log.Info("a replica has caught up", zap.Uint64("group", g.GroupID), zap.Duration("after", time.Since(began)))
			}
			h.options.Listener.Applied(g.GroupID)
			h.recall(g)
			return
		}
		if errors.Is(err, fault.ErrDataDir) {
			h.options.Listener.Fail(err)
			return
		}
		g.catchUpErr.Store(&err)
		if !told && ctx.Err() == nil && time.Since(began) > g.Stretch(catchUpWarnAfter) {
			told = true
			h.log.Warn("a replica has not caught up since its start, still retrying",
				zap.Uint64("group", g.GroupID), zap.Duration("for", time.Since(began)), zap.Error(err))
		}
		loops.Pause(ctx, wait)
	}
}

// Behind reports whether the replica has yet to catch up since its start, and the reason, if known.
func (g *Replica) Behind() (reason error, behind bool) {
	if g.caughtUp.Load() {
		return nil, false
	}
	if found := g.catchUpErr.Load(); found != nil {
		reason = *found
	}
	return reason, true
}

// identify checks the cluster id and group id in the group's state with a linearizable read. If they are not set yet, it proposes them.
func (h *Host) identify(ctx context.Context, g *Replica, record *clusterv1.Group) error {
	answer, err := g.Read(ctx, statemachine.ReadStatus{})
	if err != nil {
		return err
	}
	status := answer.(statemachine.Status)
	clusterID := h.clusterID
	switch {
	case status.GroupID == g.GroupID && status.ClusterID == clusterID:
		return nil
	case status.GroupID != 0:
		return fault.Unusable(h.dataDir, "", "the store holds group %d of cluster %s where group %d of cluster %s is expected",
			status.GroupID, status.ClusterID, g.GroupID, clusterID)
	case g.GroupID == clusterv1.DirectoryGroup:
		return h.bootstrapDirectory(ctx, g)
	case !slices.ContainsFunc(record.FoundersOrReplicas(), func(r *clusterv1.Replica) bool { return r.GetReplicaId() == g.ID }):
		// Only the group's initial members may initialize it; a replica that joined later lacks the information that is needed for that.
		return fmt.Errorf("%w: group %d has not been initialized yet", fault.ErrNotReady, g.GroupID)
	}
	init := &raftlogv1.InitGroup{ClusterId: clusterID, GroupId: g.GroupID}
	// Only groups in the cluster's first map start with ranges. A restored group gets its ranges after its data is loaded.
	founding := h.options.Cluster.FirstMap()
	// A group is active before it is initialized only if it is in the first map, or if a recovery has just created it.
	inFirstMap := record.GetState() == clusterv1.GroupState_GROUP_STATE_ACTIVE && !h.options.Cluster.Restoring()
	if inFirstMap && founding == nil {
		// This node joined while the others bootstrapped the cluster, so it does not know the group's ranges
		// (invariant first-groups-get-their-ranges).
		return fmt.Errorf("%w: group %d %w", fault.ErrNotReady, g.GroupID, errAwaitsFirstMap)
	}
	if slices.ContainsFunc(founding.GetGroups(), func(f *clusterv1.Group) bool { return f.GetGroupId() == g.GroupID }) {
		g.Clock.Found()
	}
	for _, r := range founding.GetRanges() {
		if r.GetGroupId() == g.GroupID && founding.GetCluster().GetRestoration() == nil {
			init.Ranges = append(init.Ranges, r)
		}
	}
	return g.apply(ctx, raftlogv1.Kind_KIND_INIT_GROUP, init)
}

// bootstrapDirectory stores the first map of a new cluster.
func (h *Host) bootstrapDirectory(ctx context.Context, directory *Replica) error {
	founding := h.options.Cluster.FirstMap()
	if founding == nil {
		return fmt.Errorf("%w: the directory group is empty, and this node does not have the cluster's first range map", fault.ErrNotReady)
	}
	payload := &raftlogv1.BootstrapDirectory{Map: founding}
	if err := directory.apply(ctx, raftlogv1.Kind_KIND_BOOTSTRAP_DIRECTORY, payload); err != nil {
		return err
	}
	h.log.Info("created a new cluster", zap.String("cluster", h.clusterID), zap.Int("groups", len(founding.GetGroups())-1))
	return nil
}

// apply proposes a command that concerns the group itself.
func (g *Replica) apply(ctx context.Context, kind raftlogv1.Kind, payload encodable) error {
	result, err := g.proposeNew(ctx, kind, payload)
	if err != nil {
		return err
	}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK, raftlogv1.Result_STATUS_ALREADY:
		return nil
	default:
		return fmt.Errorf("%w: %s: %s", fault.ErrRefused, kind, result.GetMessage())
	}
}

type encodable interface{ MarshalVT() ([]byte, error) }

// proposeNew encodes a payload and proposes it under a new request id.
func (g *Replica) proposeNew(ctx context.Context, kind raftlogv1.Kind, payload encodable) (*raftlogv1.Result, error) {
	encoded, err := payload.MarshalVT()
	if err != nil {
		return nil, err
	}
	return g.Propose(ctx, &raftlogv1.Command{Kind: kind, RequestId: NewRequestID(), Payload: encoded})
}
