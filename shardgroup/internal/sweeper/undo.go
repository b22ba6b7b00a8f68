package sweeper

import (
	"context"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/statemachine"
)

// UndoRetention withdraws the tombstones that retention has created since the requested time, with as many commands as needed.
func (s *Sweeper) UndoRetention(ctx context.Context, request *nodev1.UndoRetentionRequest) (*nodev1.UndoRetentionResponse, error) {
	outcome, err := s.undoRetention(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return &nodev1.UndoRetentionResponse{Outcome: outcome}, nil
}

func (s *Sweeper) undoRetention(ctx context.Context, request *nodev1.UndoRetentionRequest) (*raftlogv1.RetentionUndone, error) {
	if !s.options.Cluster.Supports(clusterv1.FeatureRetentionApprovals) {
		return nil, fmt.Errorf("%w: undoing retention needs data format 2; this node still sees the cluster at format 1", fault.ErrNotReady)
	}
	group, err := s.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, err
	}
	undo := &raftlogv1.RetentionUndo{Since: s.options.Clock.LogTimeBefore(request.GetSince()), Tenant: request.GetTenant()}
	kind := raftlogv1.Kind_KIND_UNDO_RETENTION
	if undo.Tenant != "" {
		if !s.options.Cluster.Supports(clusterv1.FeatureTenantUndo) {
			return nil, fmt.Errorf("%w: an undo for one tenant needs data format 13", fault.ErrNotReady)
		}
		kind = raftlogv1.Kind_KIND_UNDO_TENANT_RETENTION
	}
	if request.GetDryRun() {
		var outcome *raftlogv1.RetentionUndone
		err := s.options.Reads.Inspect(ctx, request.GetGroupId(), func(ctx context.Context, v statemachine.View) (err error) {
			outcome, err = v.Undoable(undo)
			return err
		})
		return outcome, err
	}
	outcome, err := s.proposeAll(ctx, group, groups.Command{Kind: kind, Payload: undo})
	if err != nil || !s.records() {
		return outcome, err
	}
	if err := s.record(ctx, group, removed.Record{}, nil); err != nil {
		return nil, fmt.Errorf("%w: the objects are saved, but the bucket's record still lists them as removed: %v; repeat the undo",
			fault.ErrNotReady, err)
	}
	return outcome, nil
}

// PurgeRetained ends the delay of the tombstones that retention has created for a tenant.
func (s *Sweeper) PurgeRetained(ctx context.Context, request *nodev1.PurgeRetainedRequest) (*nodev1.UndoRetentionResponse, error) {
	response := &nodev1.UndoRetentionResponse{}
	group, err := s.options.Groups.Data(request.GetGroupId())
	switch {
	case err != nil:
	case !s.options.Cluster.Supports(clusterv1.FeaturePurge):
		err = fmt.Errorf("%w: this node still sees a data format below 12", fault.ErrNotReady)
	case request.GetDryRun():
		return response, s.options.Reads.Inspect(ctx, request.GetGroupId(), func(_ context.Context, v statemachine.View) (err error) {
			response.Outcome, err = v.Retained(request.GetTenant())
			return err
		})
	default:
		purge := groups.Command{Kind: raftlogv1.Kind_KIND_PURGE_RETAINED, Payload: &raftlogv1.DeleteTenant{Tenant: request.GetTenant()}}
		response.Outcome, err = s.proposeAll(ctx, group, purge)
	}
	return response, fault.ToStatus(err, request.GetGroupId())
}

// proposeAll repeats an undo or a purge until nothing is left, and sums up the outcomes.
func (s *Sweeper) proposeAll(ctx context.Context, group *raft.Replica, command groups.Command) (*raftlogv1.RetentionUndone, error) {
	all := &raftlogv1.RetentionUndone{}
	for {
		part := &raftlogv1.RetentionUndone{}
		command.Outcome = part
		if _, err := s.options.Groups.Propose(ctx, group, command); err != nil {
			return nil, err
		}
		if part.GetOldest() != 0 && (all.GetOldest() == 0 || part.GetOldest() < all.GetOldest()) {
			all.Oldest = part.GetOldest()
		}
		all.IndexShards += part.GetIndexShards()
		all.Late = part.GetLate() // not summed: what is too late to undo stays in the group, so every command counts it again
		if !part.GetMore() {
			return all, nil
		}
	}
}
