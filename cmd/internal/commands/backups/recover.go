package backups

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

const recoverHelp = `Use this command only if nodes are permanently lost, and make sure that they do not run. If they
can be started again, start them instead: then no data is lost.

  skerry recover -from NODE   the directory has no majority. The surviving nodes set their
                              data aside, and become a new cluster. Requires the role node.
  skerry recover GROUP...     the directory works, but these groups have no majority. New
                              groups replace them. Requires the role operate.

Without -confirm the command only shows which data survives, how old it is, and what would
happen. With -confirm it saves the most up-to-date replica of each group as a backup in -to, and
then restores that backup. If it is interrupted, run it again. Afterwards run skerry rebuild,
unless you gave -take-over.

` + bucket.TakeOverHelp

// recovery holds the flags and state of one run of skerry recover.
type recovery struct {
	client              *client.Client
	places              backup.Places
	takeOver            *bucket.TakeOver
	std                 cli.Streams
	to, confirm, reason string
	dryRun, force       bool
}

func setUpRecover(set *flag.FlagSet) cli.Action {
	r := &recovery{client: client.Flags(set)}
	r.takeOver, r.places = bucket.TakeOverFlags(set)
	from := set.String("from", "", "`HOST:PORT,...` any gRPC address of a surviving node, or of a router; the other nodes are found through it; "+
		"a HOST alone has port 9097")
	set.StringVar(&r.to, "to", "./recovered", "`PLACE` where the surviving data is saved first, as with skerry backup")
	set.StringVar(&r.confirm, "confirm", "", "`ID` confirm the recovery by giving the id of the cluster")
	set.StringVar(&r.reason, "reason", "", "`TEXT` reason for the change, recorded in the audit log")
	set.BoolVar(&r.dryRun, "dry-run", false, "only show what would happen")
	set.BoolVar(&r.force, "force", false, "skip replicas that cannot be read, and abandon an earlier restore of these groups that cannot be completed")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		r.std = std
		switch {
		case (*from == "") == (len(args) == 0):
			return flags.Usagef("want either -from NODE to recover the whole cluster, or the numbers of the groups to recover")
		case r.client.Format.Value != client.FormatTable:
			return flags.Usagef("-o: this command writes only text")
		}
		if err := r.takeOver.Open(ctx); err != nil {
			return err
		}
		if *from != "" {
			return r.cluster(ctx, strings.Split(*from, ","))
		}
		var groups []uint64
		for _, arg := range args {
			id, err := strconv.ParseUint(arg, 10, 64)
			if err != nil || id == clusterv1.DirectoryGroup {
				return flags.Usagef("%q is not the number of a data group; to recover the directory, recover the whole cluster with -from", arg)
			}
			groups = append(groups, id)
		}
		return operating(ctx, r.client, func(o bucket.Operator, m *clusterv1.RangeMap) error {
			return r.groups(ctx, o, m, slices.Compact(slices.Sorted(slices.Values(groups))))
		})
	}
}

func (r *recovery) say(format string, args ...any) {
	fmt.Fprintln(r.std.Out, output.OneLine(fmt.Sprintf(format, args...)))
}

// errDryRun stops a recovery after the preview when -dry-run is given.
var errDryRun = errors.New("dry run")

func unlessDryRun(err error) error {
	if errors.Is(err, errDryRun) {
		return nil
	}
	return err
}

// save prints the surviving data and the planned steps. If the user has confirmed the recovery, it then backs up that data.
func (r *recovery) save(ctx context.Context, m *clusterv1.RangeMap, options backup.Options, runs func(node string) bool,
	steps []string) (b backup.Backup, err error) {
	cut, err := backup.NewCut(ctx, options.Reach, m, options.Lost)
	if err != nil {
		return b, fmt.Errorf("%w; groups without a majority must be recovered together; nothing was changed", err)
	}
	cut.Close()
	for node, why := range cut.Unread {
		if runs(node) && !r.force {
			return b, fmt.Errorf("node %s may have the most up-to-date replica, but it cannot be read: %s; nothing was changed: repeat the command, "+
				"or skip the replica with -force", node, why)
		}
	}
	if err := r.describe(cut); err != nil {
		return b, err
	}
	r.say("the surviving data is saved in %s", r.to)
	for _, step := range steps {
		r.say("%s", step)
	}
	if r.takeOver.Wanted() {
		r.say("the cluster takes over %s, brings the index up to date with that bucket, and resumes compaction", r.takeOver.Bucket())
	}
	r.say("")
	switch id := m.GetCluster().GetClusterId(); {
	case r.dryRun:
		r.say("dry run: nothing was changed; to proceed, add -confirm %s", id)
		return b, errDryRun
	case r.confirm == "":
		return b, flags.Usagef("nothing was changed: add -confirm %s if the other nodes are permanently lost", id)
	case r.confirm != id:
		return b, flags.Usagef("nothing was changed: -confirm is %.64q, but this cluster is %s: make sure that you are recovering the right cluster",
			r.confirm, id)
	}
	store, err := r.places.Create(r.to)
	if err != nil {
		return b, err
	}
	forced := map[uint64]bool{} // groups in which -force made the backup skip an unreadable replica
	options.Force, options.Unreadable = r.force, func(group uint64, _ error) { forced[group] = r.force }
	if b, err = take(ctx, r.std, store, options); err != nil {
		return b, err
	}
	if err := checkSaved(cut, b.Manifest, forced); err != nil {
		return b, err
	}
	if r.force && len(forced) > 0 {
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

var errLess = errors.New("the backup has less data than is shown above, because a node stopped answering; nothing was changed, repeat the command")

func (r *recovery) describe(cut *backup.Cut) error {
	rows := output.NewGrid("GROUP", "FURTHEST ON NODE", "LOG ENTRY", "WRITTEN", "AGE", "NOT APPLIED", "BLOCKS")
	for _, id := range cut.Lost {
		name, g := fmt.Sprint(id), cut.States[id]
		if id == clusterv1.DirectoryGroup {
			name += " (directory)"
		}
		if g == nil {
			rows.Row(name, "none is left", "", "", "", "", "")
			continue
		}
		at := backup.WrittenAt(g)
		written, age := output.Moment(at), output.Span(time.Since(time.Unix(0, at)))
		if g.GetLagUnknown() {
			written, age = written+" or later", "at most "+age
		}
		rows.Row(name, output.Short(g.GetNodeId()), g.GetApplied(), written, age, g.GetUnapplied(), g.GetBlocks())
	}
	err := rows.Write(r.std.Out)
	r.say("")
	r.say("Writes after each group's LOG ENTRY may be missing. If a tenant was deleted after that entry, delete the tenant again. " +
		"To restore the missing blocks: skerry rebuild")
	if len(cut.Missing) > 0 {
		r.say("Nothing is left of %s: all their blocks have to come from the bucket.", output.Plural(uint64(len(cut.Missing)), "range"))
	}
	if last := cut.Map.GetCluster().GetBackup(); last.GetId() != "" {
		r.say("The last backup is %s/%s, %s old.", last.GetPlace(), last.GetId(), output.Span(time.Since(time.Unix(0, last.GetTakenAt()))))
	}
	r.say("")
	return err
}

// groups replaces lost groups with new ones, or resumes an interrupted replacement.
func (r *recovery) groups(ctx context.Context, o bucket.Operator, m *clusterv1.RangeMap, lost []uint64) error {
	if err := r.takeOver.CheckAccess(ctx, r.client); err != nil {
		return err
	}
	if err := r.takeOver.CheckOwner(ctx, m.GetCluster()); err != nil {
		return err
	}
	begun := m.GetCluster().GetRestoration()
	if r.takeOver.Wanted() && !r.dryRun && r.confirm == m.GetCluster().GetClusterId() && r.replaced(ctx, m, lost) {
		r.say("%s: recovered already", nodev1.GroupNames(lost))
		return r.takeOver.Catch(ctx, r.std, r.client)
	}
	givesUp := r.force && slices.ContainsFunc(lost, func(id uint64) bool { return slices.Contains(begun.GetGroupIds(), id) })
	if begun.Loading() && !givesUp && !r.dryRun {
		b, err := r.places.Backup(ctx, r.to+"/"+begun.GetBackupId())
		if err != nil {
			return fmt.Errorf("%s: not restored completely from %s: %w; give the backup's location with -to, "+
				"or abandon the restore by recovering these groups with -force",
				nodev1.GroupNames(begun.GetGroupIds()), begun.GetPlace(), err)
		}
		if err := r.takeOver.CheckBackup(ctx, b); err != nil {
			return err
		}
		r.say("resuming the recovery of %s, from %s; other groups can be recovered afterwards", nodev1.GroupNames(begun.GetGroupIds()), b.Name())
		return r.fill(ctx, o, b)
	}
	ask := func(want *clusterv1.Restoration, dryRun bool) (*nodev1.OperateResponse, error) {
		return o.Operate(ctx, &nodev1.OperateRequest{DryRun: dryRun, Force: r.force, Reason: r.reason,
			Action: &nodev1.OperateRequest_RecoverGroups{RecoverGroups: want}})
	}
	plan, err := ask(&clusterv1.Restoration{GroupIds: lost}, true)
	if err != nil {
		return err
	}
	answer, err := client.Call(ctx, o.Client, o.Admin.ClusterState, &adminv1.ClusterStateRequest{})
	if err != nil {
		return err
	}
	runs := func(node string) bool {
		return clusterstate.State{ClusterStateResponse: answer.GetState()}.Live(node).GetAlive()
	}
	b, err := r.save(ctx, m, backup.Options{Reach: backup.Through(o.Admin), Map: o.Map, Kind: nodev1.Manifest_KIND_GROUPS, Lost: lost}, runs, plan.GetSteps())
	if err != nil {
		return unlessDryRun(err)
	}
	if err := r.takeOver.CheckBackup(ctx, b); err != nil {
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
	b, err := r.places.Backup(ctx, r.to+"/"+last.GetBackupId())
	if err != nil {
		return false
	}
	has := func(m *clusterv1.RangeMap, id uint64) bool {
		return slices.ContainsFunc(m.GetGroups(), func(g *clusterv1.Group) bool { return g.GetGroupId() == id })
	}
	return !slices.ContainsFunc(lost, func(id uint64) bool { return has(m, id) || !has(b.GetMap(), id) })
}

func (r *recovery) fill(ctx context.Context, o bucket.Operator, b backup.Backup) error {
	m, err := o.Map(ctx)
	restored := m.GetCluster().GetRestoration()
	if restored.GetBackupId() != b.GetId() {
		err = cmp.Or(err, errors.New("the directory does not answer"))
	}
	if err == nil {
		// Pause compaction in the groups that were not restored, so that skerry rebuild can still recognise their blocks. Failing to
		// pause a group is only a warning, because a group that is down does not compact anyway.
		if err := o.Compaction(ctx, nodev1.ControlCompactionRequest_ACTION_PAUSE, restored.GetGroupIds()...); err != nil {
			r.say("warning: %v; the rebuild command will try again to pause compaction", err)
		}
		err = cli.ShowProgress(r.std, func(progress backup.Progress) error { return b.Load(ctx, backup.Through(o.Admin), m, progress) })
	}
	if err == nil {
		_, err = o.Operate(ctx, backup.Advance(b.GetId(), clusterv1.Restoration_STATE_LOADED))
	}
	if err != nil {
		return fmt.Errorf("%w; the recovery is not complete: repeat this command", interrupted(ctx, err))
	}
	r.say("new: %s", nodev1.GroupNames(restored.GetGroupIds()))
	if r.takeOver.Wanted() {
		fmt.Fprint(r.std.Out, bucket.Loaded(b))
		return r.takeOver.Catch(ctx, r.std, r.client)
	}
	_, err = fmt.Fprint(r.std.Out, bucket.Restored(b))
	return err
}
