package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// RecoverOptions configure a recovery after the loss of a majority.
type RecoverOptions struct {
	// To is the place where the surviving data is saved first. Confirm must be the cluster's id. Reason goes into the audit log.
	To, Confirm, Reason string
	// Force skips replicas that cannot be read, and abandons an earlier restore of the same groups.
	DryRun, Force bool
	TakeOver      TakeOver
}

// recovery is one run of RecoverGroups or RecoverCluster.
type recovery struct {
	*Client
	RecoverOptions
}

// RecoverGroups replaces data groups that have lost their majority by new groups with the surviving data.
func (c *Client) RecoverGroups(ctx context.Context, lost []uint64, options RecoverOptions) error {
	r := &recovery{c, options}
	if err := r.TakeOver.checkHasBlocks(ctx); err != nil {
		return operation.NothingChanged(err)
	}
	return c.operating(ctx, func(o operator, m *clusterv1.RangeMap) error {
		return r.groups(ctx, o, m, slices.Compact(slices.Sorted(slices.Values(lost))))
	})
}

// errDryRun stops a recovery after the preview when -dry-run is given.
var errDryRun = errors.New("dry run")

func unlessDryRun(err error) error {
	if errors.Is(err, errDryRun) {
		return nil
	}
	return err
}

// save reports the surviving data and the planned steps. If the user has confirmed the recovery, it then backs up that data.
func (r *recovery) save(ctx context.Context, m *clusterv1.RangeMap, options backup.Options, runs func(node string) bool,
	steps []string) (b backup.Backup, err error) {
	cut, err := backup.NewCut(ctx, options.Reach, m, options.Lost)
	if err != nil {
		return b, fmt.Errorf("%w; groups without a quorum must be recovered together; nothing was changed", err)
	}
	cut.Close()
	for node, why := range cut.Unread {
		if runs(node) && !r.Force {
			return b, fmt.Errorf("node %s may have the most up-to-date replica, but it cannot be read: %s; nothing was changed: repeat the command, "+
				"or skip the replica with -force", node, why)
		}
	}
	if err := r.Progress.Survived(cut); err != nil {
		return b, err
	}
	r.say("the surviving data is saved in %s", r.To)
	for _, step := range steps {
		r.say("%s", step)
	}
	if r.TakeOver.wanted() {
		r.say("the cluster takes over %s, brings the index up to date with that bucket, and resumes compaction", r.TakeOver.Bucket)
	}
	r.say("")
	switch id := m.GetCluster().GetClusterId(); {
	case r.DryRun:
		r.say("dry run: nothing was changed; to proceed, add -confirm %s", id)
		return b, errDryRun
	case r.Confirm == "":
		return b, usagef("nothing was changed: add -confirm %s if the other nodes are permanently lost", id)
	case r.Confirm != id:
		return b, usagef("nothing was changed: -confirm is %.64q, but this cluster is %s: make sure that you are recovering the right cluster",
			r.Confirm, id)
	}
	store, err := r.Places.Create(r.To)
	if err != nil {
		return b, err
	}
	forced := map[uint64]bool{} // groups in which -force made the backup skip an unreadable replica
	options.Force, options.Unreadable = r.Force, func(group uint64, _ error) { forced[group] = r.Force }
	if b, err = r.take(ctx, store, options); err != nil {
		return b, err
	}
	if err := checkSaved(cut, b.Manifest, forced); err != nil {
		return b, err
	}
	if r.Force && len(forced) > 0 {
		r.say("saved as %s, without the replicas that cannot be read", b.Name())
		return b, nil
	}
	r.say("saved as %s", b.Name())
	return b, nil
}

// checkSaved fails if the backup has less data for a lost group than the recovery's preview showed to the user. Without this check,
// the data of a node that went down after the preview would be dropped silently. Groups in the parameter exempt are not checked.
func checkSaved(shown *backup.Cut, saved *nodev1.Manifest, exempt map[uint64]bool) error {
	for _, part := range saved.GetParts() {
		id := part.GetGroup().GetGroupId()
		if !exempt[id] && slices.Contains(shown.Lost, id) && part.GetGroup().GetApplied() < shown.States[id].GetApplied() {
			return errLess
		}
	}
	m, err := clusterv1.NewMap(shown.Map)
	if err != nil {
		return err
	}
	count := func(missing []*clusterv1.RangeRef) int {
		return len(slices.DeleteFunc(slices.Clone(missing), func(span *clusterv1.RangeRef) bool {
			return exempt[m.Lookup(span.GetKeyspace(), span.GetLo()).GetGroupId()]
		}))
	}
	if count(saved.GetMissing()) > count(shown.Missing) {
		return errLess
	}
	return nil
}

var errLess = errors.New("the backup has less data than is shown above, because a node stopped answering; the cluster was not changed: repeat the command")

// groups replaces lost groups with new ones, or resumes an interrupted replacement.
func (r *recovery) groups(ctx context.Context, o operator, m *clusterv1.RangeMap, lost []uint64) error {
	if err := r.TakeOver.checkAccess(ctx, r.Client); err != nil {
		return operation.NothingChanged(err)
	}
	if err := r.TakeOver.checkOwner(ctx, m.GetCluster()); err != nil {
		return operation.NothingChanged(err)
	}
	begun := m.GetCluster().GetRestoration()
	if !r.DryRun && r.Confirm == m.GetCluster().GetClusterId() && r.replaced(ctx, m, lost) {
		r.say("%s: recovered already", nodev1.GroupNames(lost))
		if !r.TakeOver.wanted() {
			return nil
		}
		return r.TakeOver.dialAndRun(ctx, r.Client)
	}
	givesUp := r.Force && slices.ContainsFunc(lost, func(id uint64) bool { return slices.Contains(begun.GetGroupIds(), id) })
	if begun.Loading() && !givesUp && !r.DryRun {
		b, err := r.Places.Backup(ctx, r.To+"/"+begun.GetBackupId())
		if err != nil {
			return fmt.Errorf("%s: not restored completely from %s: %w; give the backup's location with -to, "+
				"or abandon the restore by recovering these groups with -force",
				nodev1.GroupNames(begun.GetGroupIds()), begun.GetPlace(), err)
		}
		if err := r.TakeOver.checkBackup(ctx, b); err != nil {
			return err
		}
		r.say("resuming the recovery of %s, from %s; other groups can be recovered afterwards", nodev1.GroupNames(begun.GetGroupIds()), b.Name())
		return r.fill(ctx, o, b)
	}
	ask := func(want *clusterv1.Restoration, dryRun bool) (*nodev1.OperateResponse, error) {
		return o.Operate(ctx, &nodev1.OperateRequest{DryRun: dryRun, Force: r.Force, Reason: r.Reason,
			Action: &nodev1.OperateRequest_RecoverGroups{RecoverGroups: want}})
	}
	plan, err := ask(&clusterv1.Restoration{GroupIds: lost}, true)
	if err != nil {
		return err
	}
	answer, err := call(ctx, o.Client, o.Admin.ClusterState, &adminv1.ClusterStateRequest{})
	if err != nil {
		return err
	}
	runs := func(node string) bool {
		return slices.ContainsFunc(answer.GetState().GetNodes(), func(n *nodev1.NodeLiveness) bool { return n.GetNodeId() == node && n.GetAlive() })
	}
	b, err := r.save(ctx, m, backup.Options{Reach: backup.Through(o.Admin), Map: o.Map, Kind: nodev1.Manifest_KIND_GROUPS, Lost: lost}, runs, plan.GetSteps())
	if err != nil {
		return unlessDryRun(err)
	}
	if err := r.TakeOver.checkBackup(ctx, b); err != nil {
		return err
	}
	if _, err := ask(b.Restoration(lost, ""), false); err != nil {
		return err
	}
	return r.fill(ctx, o, b)
}

// replaced reports whether the last recovery has already replaced the lost groups. A recovery first saves the surviving replicas as a
// backup, and then loads that backup into new groups. So the load must be complete. Also, the lost groups must be in the backup's range
// map, and no longer in the current one.
func (r *recovery) replaced(ctx context.Context, m *clusterv1.RangeMap, lost []uint64) bool {
	last := m.GetCluster().GetRestoration()
	if last.GetClusterId() != m.GetCluster().GetClusterId() || last.Loading() || len(last.GetGroupIds()) != len(lost) {
		return false
	}
	b, err := r.Places.Backup(ctx, r.To+"/"+last.GetBackupId())
	if err != nil {
		return false
	}
	has := func(m *clusterv1.RangeMap, id uint64) bool {
		return slices.ContainsFunc(m.GetGroups(), func(g *clusterv1.Group) bool { return g.GetGroupId() == id })
	}
	return !slices.ContainsFunc(lost, func(id uint64) bool { return has(m, id) || !has(b.GetMap(), id) })
}

func (r *recovery) fill(ctx context.Context, o operator, b backup.Backup) error {
	m, err := o.Map(ctx)
	restored := m.GetCluster().GetRestoration()
	if restored.GetBackupId() != b.GetId() {
		err = cmp.Or(err, errors.New("the directory group does not answer"))
	}
	if err == nil {
		// Pause compaction in the groups that were not restored, so that skerry rebuild can still recognise their blocks. Failing to
		// pause a group is only a warning, because a group that is down does not compact anyway.
		if err := o.Hold(ctx, restored); err != nil {
			r.say("warning: %v; the rebuild command will try again to pause compaction", err)
		}
		err = r.Progress.Copying(func(progress backup.Progress) error { return b.Load(ctx, backup.Through(o.Admin), m, progress) })
	}
	if err == nil {
		_, err = o.Operate(ctx, backup.Advance(b.GetId(), clusterv1.Restoration_STATE_LOADED))
	}
	if err != nil {
		return fmt.Errorf("%w; the recovery is not complete: repeat this command", operation.Interrupted(ctx, err))
	}
	r.say("new: %s", nodev1.GroupNames(restored.GetGroupIds()))
	if r.TakeOver.wanted() {
		_ = r.Progress.Step(loadedText(b))
		return r.TakeOver.dialAndRun(ctx, r.Client)
	}
	return r.Progress.Step(restoredText(b))
}
