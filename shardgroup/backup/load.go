package backup

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

const (
	// stepBytes limits the size of one restore step. stepsBytes limits the total size of the pending steps of all groups.
	// itemBytes is the overhead that is added to the size of each item.
	stepBytes, stepsBytes, itemBytes = 1 << 20, 64 << 20, 256
	// stepTimeout limits a step on one replica. stepRetryTimeout limits all attempts at the step, across the group's replicas.
	stepTimeout, stepRetryTimeout = 10 * time.Second, time.Minute
	// tokenLeap is added to the backup's last compaction job token, so that no token is issued twice. It exceeds the number of tokens that the old cluster can
	// have issued after the backup.
	tokenLeap = 1 << 40
)

// WrittenAt returns the wall-clock time at which a replica's last Raft entry was written: the entry's timestamp (log time), plus the lag of log time behind
// the wall clock. If that lag is unknown, the result may be too early.
func WrittenAt(g *nodev1.PinnedGroup) int64 { return g.GetMarks().GetLogTime() + g.GetLag() }

// Restoration returns the record that the directory keeps while the given groups are restored from this backup.
func (b Backup) Restoration(groups []uint64, reason string) *clusterv1.Restoration {
	r := &clusterv1.Restoration{
		State: clusterv1.Restoration_STATE_LOADING, BackupId: b.GetId(), Place: b.Store.Place, ClusterId: b.Cluster(),
		TakenAt: b.GetTakenAt(), GroupIds: groups, Reason: reason,
	}
	// A backup made during a recovery may come from replicas that were behind, so it can be uncertain how recent its data is.
	// If in doubt, choose a late r.TakenAt. Otherwise the catch-up could mistake newer data for a source of one of the backup's
	// compacted blocks. r.Since stays 0, so that the commands of older releases also catch up with blocks of every age.
	for _, part := range b.GetParts() {
		g := part.GetGroup()
		r.Paused = r.Paused || g.GetPaused()
		if b.GetKind() == nodev1.Manifest_KIND_REMAINS || b.GetKind() == nodev1.Manifest_KIND_GROUPS {
			if !g.GetLagUnknown() {
				r.TakenAt = min(r.TakenAt, WrittenAt(g))
			}
		}
	}
	if last := b.GetMap().GetCluster().GetRestoration(); last.Open() { // include the unfinished work of the previous restoration
		r.TakenAt = min(r.TakenAt, last.GetTakenAt())
		r.Paused = last.GetPaused()
	}
	return r
}

// Load loads the backup into the groups that the cluster map lists as being restored, and puts them into service. Each group
// always gets the same items in the same order, so a repeated Load skips the items that the group already has.
func (b Backup) Load(ctx context.Context, reach Reach, target *clusterv1.RangeMap, progress Progress) error {
	m, err := clusterv1.NewMap(target)
	if err != nil {
		return err
	}
	l := &loader{Backup: b, reach: reach, target: m, feeds: map[uint64]*feed{}}
	working, ctx := errgroup.WithContext(ctx)
	for _, id := range target.GetCluster().GetRestoration().GetGroupIds() {
		f := &feed{group: m.Group(id), steps: make(chan *raftlogv1.RestoreStep, 1)}
		l.feeds[id] = f
		working.Go(func() error { return l.send(ctx, f) })
	}
	working.Go(func() error { return l.distribute(ctx, progress) })
	return working.Wait()
}

type loader struct {
	Backup
	reach  Reach
	target *clusterv1.Map
	feeds  map[uint64]*feed
}

// feed batches the items for one group into restore steps.
type feed struct {
	group *clusterv1.Group
	steps chan *raftlogv1.RestoreStep
	// items and bytes describe the step that is being filled.
	items []*raftlogv1.Saved
	bytes int
	// position counts the items in earlier steps. blocks counts all blocks so far, including those in the current step.
	position, blocks uint64
}

// feedOf returns the feed of the group that gets the item, or nil if that group is not being restored.
func (l *loader) feedOf(item *raftlogv1.Saved) *feed {
	return l.feeds[l.target.Lookup(item.GetKeyspace(), item.Point()).GetGroupId()]
}

func (l *loader) distribute(ctx context.Context, progress Progress) error {
	found, err := l.marks(ctx)
	if err != nil {
		return err
	}
	for _, item := range found.renewed(func(item *raftlogv1.Saved) bool { return l.feedOf(item) != nil }) {
		l.add(ctx, l.feedOf(item), item)
	}
	all, _ := Sum(l.Tables())
	loaded := uint64(0)
	err = l.each(ctx, l.Tables(), func(t *nodev1.Table, items []*raftlogv1.Saved) error {
		for _, item := range items {
			switch transfer := item.GetTransfer(); {
			case item.GetMark() != nil, transfer != nil && (len(transfer.GetBlocks()) == 0 || found.delivered(transfer)):
			case item.GetDeletedUntil() > 0, item.GetDeletedService() != nil:
				for _, f := range l.feeds {
					l.add(ctx, f, item)
				}
			default:
				l.add(ctx, l.feedOf(item), item)
			}
		}
		loaded += t.GetBlocks()
		progress("restoring", loaded, all)
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	for _, f := range l.feeds {
		f.flush(ctx, nil)
		f.flush(ctx, l.end(f))
	}
	return ctx.Err()
}

func (l *loader) add(ctx context.Context, f *feed, item *raftlogv1.Saved) {
	if f == nil {
		return
	}
	f.items, f.blocks = append(f.items, item), f.blocks+item.Blocks()
	f.bytes += item.SizeVT() + itemBytes
	if f.bytes >= min(stepBytes, stepsBytes/len(l.feeds)) {
		f.flush(ctx, nil)
	}
}

func (f *feed) flush(ctx context.Context, end *raftlogv1.RestoreEnd) {
	select {
	case f.steps <- &raftlogv1.RestoreStep{Position: f.position, Items: f.items, End: end}:
	case <-ctx.Done():
	}
	f.position, f.items, f.bytes = f.position+uint64(len(f.items)), nil, 0
}

func (l *loader) end(f *feed) *raftlogv1.RestoreEnd {
	end := &raftlogv1.RestoreEnd{Blocks: f.blocks, Marks: &raftlogv1.MoveMarks{}}
	for _, r := range l.target.Proto().GetRanges() {
		if r.GetGroupId() == f.group.GetGroupId() {
			end.Ranges = append(end.Ranges, &clusterv1.Range{RangeId: r.GetRangeId(), Keyspace: r.GetKeyspace(), Lo: r.GetLo(), Hi: r.GetHi(),
				GroupId: r.GetGroupId(), Epoch: r.GetEpoch()})
		}
	}
	for _, part := range l.GetParts() {
		m, saved := end.Marks, part.GetGroup().GetMarks()
		m.LastToken, m.LogTime, m.Undone = max(m.LastToken, saved.GetLastToken()), max(m.LogTime, saved.GetLogTime()), max(m.Undone, saved.GetUndone())
		m.TenantUndos = append(m.TenantUndos, saved.GetTenantUndos()...)
		if at := saved.GetRetainedAt(); at != 0 {
			m.RetainedAt = min(cmp.Or(m.RetainedAt, at), at)
		}
	}
	end.Marks.LastToken += tokenLeap
	return end
}

// send proposes a group's steps in order, through any of the group's replicas.
func (l *loader) send(ctx context.Context, f *feed) error {
	id, voters, turn := f.group.GetGroupId(), f.group.Voters(), 0
	var has *raftlogv1.RestoreProgress
	for {
		var step *raftlogv1.RestoreStep
		select {
		case step = <-f.steps:
		case <-ctx.Done():
			return ctx.Err()
		}
		step.BackupId = l.GetId()
		for end := step.GetPosition() + uint64(len(step.GetItems())); has.GetPosition() < end || step.GetEnd() != nil && !has.GetEnded(); {
			if has.GetPosition() < step.GetPosition() || has.GetPosition() > end || has.GetEnded() {
				return cmp.Or(ctx.Err(), fmt.Errorf("group %d is partly restored, but the data loaded so far does not match what this release would load: "+
					"continue with the release that started the restore", id))
			}
			step.Position, step.Items = has.GetPosition(), step.GetItems()[has.GetPosition()-step.GetPosition():]
			if err := retry.Transient(ctx, stepRetryTimeout, func() error {
				request := &nodev1.RestoreGroupRequest{NodeId: voters[turn%len(voters)].GetNodeId(), GroupId: id, Step: step}
				answer, err := call(ctx, l.reach, stepTimeout, Node.RestoreGroup, request)
				has = answer.GetProgress()
				if err != nil {
					turn++
				}
				return err
			}); err != nil {
				return fmt.Errorf("group %d: %w", id, err)
			}
		}
		if step.GetEnd() != nil {
			return nil
		}
	}
}
