package simcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file has backups, and the operations that follow the loss of a majority or of all nodes.

// reactionTime is the minimum time between the loss of nodes and the operator's first command. By then workers have finished the
// deletions that the lost cluster ordered, and even lagging listings show all blocks that it has acknowledged.
const reactionTime = max(cleanupTimeout, listingLag)

// places keeps backups below prefixes of one bucket.
type places struct{ bucket objects.Bucket }

func (p places) Create(place string) (backup.Store, error) {
	below, err := objects.WithPrefix(p.bucket, place)
	return backup.Store{Bucket: below, Place: place}, err
}

func (p places) Existing(place string) (backup.Store, error) { return p.Create(place) }

func (p places) Backup(ctx context.Context, name string) (backup.Backup, error) {
	place, id := backup.SplitName(name)
	store, err := p.Create(place)
	if err != nil {
		return backup.Backup{}, err
	}
	entry, err := store.Find(ctx, id)
	if err != nil {
		return backup.Backup{}, err
	}
	return store.Open(ctx, entry)
}

func (o *operation) backUp(ctx context.Context) error {
	return o.repeat(ctx, func(c *cluster) error {
		call := time.Now()
		b, err := o.commands(c).BackUp(ctx, "backups")
		if err == nil {
			o.say("has saved %s", b.Name())
			o.model.locked(func() {
				o.backups = append(o.backups, b)
				if o.model.incomplete(call) {
					o.model.partialBackups = append(o.model.partialBackups, b.Name())
				}
			})
		}
		return err
	})
}

// recentBackup returns one of the last two backups, which may be of an earlier cluster.
func (o *operation) recentBackup(ctx context.Context) (b backup.Backup, err error) {
	var all []backup.Backup
	o.model.locked(func() { all = o.backups })
	for fresh := o.random.IntN(3) == 0; fresh || len(all) == 0; fresh = false {
		if err := o.backUp(ctx); err != nil {
			return b, err
		}
		o.linger(ctx, 30*time.Second)
		o.model.locked(func() { all = o.backups })
	}
	return pick(o.random, all[max(0, len(all)-2):]), nil
}

// catchUp repeats a command that completes a restore, with the flags that its reports have called for. It gives up a
// backup that is refused as skipped.
func (o *operation) catchUp(ctx context.Context, command func(*recovery.Client, recovery.TakeOver) error) error {
	var last error
	err := o.repeat(ctx, func(c *cluster) error {
		last = command(o.commands(c), recovery.TakeOver{Bucket: o.objects, DropAbsent: o.dropAbsent, Decisions: o.decisions})
		if errors.Is(last, recovery.ErrSkipped) {
			return nil
		}
		return last
	})
	if err != nil && o.refusal != "" {
		return fmt.Errorf("%w; the last object that was refused without a remedy is %s", err, o.refusal)
	}
	return cmp.Or(err, last)
}

// disaster crashes machines of the live cluster, and runs the given restore or recovery. It then takes the steps that the manual lists next.
func (o *operation) disaster(ctx context.Context, lost *remains, remedy func() error) error {
	end := o.model.begin(&o.model.restores)
	o.say("loses %v", addressesOf(lost.nodes))
	o.live.Load().lose(lost.nodes...)
	sleep(ctx, reactionTime)
	lostAt := time.Now()
	var pause time.Time
	o.model.locked(func() { pause, o.model.paused = o.model.paused, time.Time{} }) // The restore may lose the pause.
	release := o.withhold()
	err := remedy()
	release()
	if err = cmp.Or(err, o.addReleased(ctx)); err != nil {
		return err
	}
	var restored *clusterv1.Restoration
	err = o.repeat(ctx, func(c *cluster) error {
		state, err := c.state(ctx)
		if restored = state.GetMap().GetCluster().GetRestoration(); err == nil && restored.Open() {
			return errors.New("the command has succeeded, but the restore is not complete")
		}
		return err
	})
	if err != nil {
		return err
	}
	o.model.locked(func() {
		if !o.pausing.IsZero() && o.pausing.Before(pause) {
			o.model.paused = pause
		}
	})
	saved := time.Unix(0, restored.GetTakenAt())
	certain := o.certainlySaved(saved, lostAt)
	o.model.forgetPause(certain, lostAt)
	o.model.locked(func() { o.model.restored = append(o.model.restored, restoredState{certain, time.Now()}) })
	end()
	o.say("is complete, from the state of %s", saved.UTC().Format(time.TimeOnly))
	if restored.GetPaused() {
		err = o.resume(ctx)
	}
	if len(lost.nodes) > 0 {
		err = errors.Join(err, o.keep(lost))
	}
	return errors.Join(err, o.grow(ctx, nodesMin))
}

// restore loses all nodes, and lets a function restore a backup into new ones.
func (o *operation) restore(ctx context.Context, supersedes bool, fill func(recovery.RestoreOptions) error) error {
	b, err := o.recentBackup(ctx)
	if err != nil {
		return err
	}
	lost := &remains{nodes: o.live.Load().members(), whole: true, mustStop: supersedes}
	return o.disaster(ctx, lost, func() error {
		err := o.restoreInto(b, fill)
		if !errors.Is(err, recovery.ErrSkipped) {
			return err
		}
		o.say("is refused: %v", err)
		if err = o.live.Load().uninstall(); err == nil {
			if o.lastRestored != nil {
				err = o.restoreInto(*o.lastRestored, fill)
			} else {
				lost.mustStop = false
				err = o.rebuildAnew(ctx)
			}
		}
		if err != nil {
			return errors.Join(errStuck, err)
		}
		return nil
	})
}

// restoreInto replaces the live cluster by new machines, and lets a function restore a backup into them.
func (o *operation) restoreInto(b backup.Backup, fill func(recovery.RestoreOptions) error) error {
	old := o.live.Load()
	old.lose(old.router)
	c, err := o.newCluster(nodesMin)
	if err != nil {
		return err
	}
	c.start()
	o.live.Store(c)
	o.say("restores %s", b.Name())
	o.model.locked(func() { o.restoresPartial = slices.Contains(o.model.partialBackups, b.Name()) })
	err = errors.Join(old.conn.Close(), fill(recovery.RestoreOptions{Nodes: c.addresses(), Restore: b.Name(), Groups: 2 + o.random.IntN(2)}))
	if err == nil {
		o.lastRestored = &b
	}
	return err
}

func (o *operation) restoreAndTakeOver(ctx context.Context) error {
	return o.restore(ctx, true, func(options recovery.RestoreOptions) error {
		return o.catchUp(ctx, func(commands *recovery.Client, takeOver recovery.TakeOver) error {
			options.TakeOver = takeOver
			_, err := commands.RestoreCluster(ctx, options)
			return err
		})
	})
}

func (o *operation) load(ctx context.Context, c *cluster, options recovery.RestoreOptions) error {
	return o.repeat(ctx, func(*cluster) error {
		_, err := o.commands(c).RestoreCluster(ctx, options)
		return err
	})
}

// startOver loses all nodes, and goes on as if there were no backup.
func (o *operation) startOver(ctx context.Context) error {
	return o.disaster(ctx, &remains{nodes: o.live.Load().members(), whole: true}, func() error { return o.rebuildAnew(ctx) })
}

// rebuildAnew replaces the live cluster by an empty one, and rebuilds its index.
func (o *operation) rebuildAnew(ctx context.Context) error {
	old := o.live.Load()
	old.lose(old.router)
	c, err := o.install(ctx, nodesMin, Plan{Format: clusterv1.MaxFormat, Groups: 2})
	if err != nil {
		return err
	}
	sleep(ctx, minAge)
	o.live.Store(c)
	o.lastRestored = nil
	o.say("rebuilds a new cluster")
	return o.repeat(ctx, func(c *cluster) error {
		report, err := o.commands(c).Rebuild(ctx, o.scan(), recovery.RebuildOptions{Decisions: o.decisions})
		if o.record(report); err != nil {
			return err
		}
		_, err = c.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}})
		return err
	})
}

func (o *operation) restoreAndRebuild(ctx context.Context) error {
	if o.random.IntN(3) == 0 {
		return o.startOver(ctx)
	}
	return o.restore(ctx, false, func(options recovery.RestoreOptions) error {
		if err := o.load(ctx, o.live.Load(), options); err != nil {
			return err
		}
		o.linger(ctx, 20*time.Second)
		return o.catchUpByRebuild(ctx)
	})
}

func (o *operation) catchUpByRebuild(ctx context.Context) error {
	return o.catchUp(ctx, func(commands *recovery.Client, takeOver recovery.TakeOver) error {
		state, err := o.live.Load().state(ctx)
		if err != nil {
			return err
		}
		open := state.GetMap().GetCluster().GetRestoration().Open()
		report, err := commands.Rebuild(ctx, o.scan(), recovery.RebuildOptions{DropAbsent: takeOver.DropAbsent && open, Decisions: o.decisions})
		o.record(report)
		return err
	})
}

// restoreCopy restores a backup beside the live cluster, and checks that the copy deletes no objects even if its compaction runs.
func (o *operation) restoreCopy(ctx context.Context) error {
	b, err := o.recentBackup(ctx)
	if err != nil {
		return err
	}
	return o.besideCopy(ctx, b, func(c *cluster) error {
		defer o.probe(ctx, c)
		return o.finishCopy(ctx, c, b)
	})
}

// finishCopy runs skerry restore finish, which must fail if the bucket has recorded a deletion since the backup.
func (o *operation) finishCopy(ctx context.Context, c *cluster, b backup.Backup) error {
	records, _ := backup.ReadRecords(ctx, o.objects) // Without the records, the command may succeed.
	_, err := o.commands(c).FinishRestore(ctx)
	m := o.model
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.tenants {
		for _, x := range t.deletions {
			if err == nil && x.started.UnixNano() > b.GetTakenAt() && x.recordedIn(records) {
				m.violate(RuleRemoved, "a restore was finished without a deletion in "+t.name, t)
			}
		}
	}
	return err
}

// besideCopy restores a backup into a cluster of one node, lets a function use that, and removes it.
func (o *operation) besideCopy(ctx context.Context, b backup.Backup, use func(*cluster) error) error {
	c, err := o.newCluster(1)
	if err != nil {
		return err
	}
	c.start()
	if err = o.load(ctx, c, recovery.RestoreOptions{Nodes: c.addresses(), Restore: b.Name()}); err == nil {
		err = use(c)
	}
	return errors.Join(err, c.scrap(append(c.members(), c.router)...), c.conn.Close())
}

// probe polls a cluster that does not own the bucket, and checks that no job deletes objects. It does not run the jobs.
func (o *operation) probe(ctx context.Context, c *cluster) {
	for range 4 {
		sleep(ctx, pollInterval)
		response, _ := ask(ctx, c.compaction.PollCompactionJobs, &metastorev1.PollCompactionJobsRequest{JobCapacity: workerSlots}) // It need not serve.
		for _, j := range response.GetCompactionJobs() {
			if len(j.Tombstones) > 0 {
				o.model.violate(RuleOneOwner, fmt.Sprintf("the cluster of %v hands out %v", c.addresses(), j.Tombstones), nil)
			}
		}
	}
}

// majority waits until the cluster has settled, and returns its range map and a random majority of the voters of the chosen group.
func (o *operation) majority(ctx context.Context, group func(*clusterv1.Map) uint64) (m *clusterv1.Map, voters []*machine, err error) {
	err = o.repeat(ctx, func(c *cluster) error {
		state, err := c.state(ctx)
		if err = errors.Join(err, c.settled(ctx)); err != nil {
			return err
		}
		if len(state.GetPlan()) > 0 {
			return fmt.Errorf("the plan is %q", state.GetPlan())
		}
		if m, err = clusterv1.NewMap(state.GetMap()); err == nil {
			voters = shuffled(o.random, c.votersOf(m.Group(group(m))))
			voters = voters[:len(voters)/2+1]
		}
		return err
	})
	return m, voters, err
}

func (c *cluster) votersOf(g *clusterv1.Group) []*machine {
	return slices.DeleteFunc(c.members(), func(m *machine) bool {
		return !slices.ContainsFunc(g.Voters(), func(r *clusterv1.Replica) bool { return r.GetNodeId() == m.node.Load().ID() })
	})
}

func (o *operation) recoverOptions(m *clusterv1.Map, takeOver recovery.TakeOver) recovery.RecoverOptions {
	return recovery.RecoverOptions{To: fmt.Sprint("recovered-", o.number), Confirm: m.Proto().GetCluster().GetClusterId(), TakeOver: takeOver}
}

// recoverGroups crashes two replicas of a data group, and recovers the group. It grows to five nodes first, so that the directory keeps its quorum.
func (o *operation) recoverGroups(ctx context.Context) error {
	if err := o.grow(ctx, 5); err != nil {
		return err
	}
	m, victims, err := o.majority(ctx, func(m *clusterv1.Map) uint64 { return m.Lookup(o.point()).GetGroupId() })
	if err != nil {
		return err
	}
	var lost []uint64
	return o.disaster(ctx, &remains{nodes: victims, mustStop: true}, func() error {
		return o.catchUp(ctx, func(commands *recovery.Client, takeOver recovery.TakeOver) error {
			state, err := o.live.Load().state(ctx)
			if err != nil {
				return err
			}
			if now := o.live.Load().withoutMajority(state); len(now) > 0 {
				lost = now
			}
			return commands.RecoverGroups(ctx, lost, o.recoverOptions(m, takeOver))
		})
	})
}

func (c *cluster) withoutMajority(state *nodev1.ClusterStateResponse) (groups []uint64) {
	for _, g := range state.GetMap().GetGroups() {
		if 2*len(c.votersOf(g)) <= len(g.Voters()) {
			groups = append(groups, g.GetGroupId())
		}
	}
	return groups
}

func (o *operation) recoverCluster(ctx context.Context) error {
	m, victims, err := o.majority(ctx, func(*clusterv1.Map) uint64 { return clusterv1.DirectoryGroup })
	if err != nil {
		return err
	}
	c := o.live.Load()
	return o.disaster(ctx, &remains{nodes: victims, whole: true, mustStop: true}, func() error {
		err := o.catchUp(ctx, func(commands *recovery.Client, takeOver recovery.TakeOver) error {
			return commands.RecoverCluster(ctx, c.addresses(), o.recoverOptions(m, takeOver))
		})
		c.router.stop(nil)
		c.router.start()
		return err
	})
}

// remains are nodes that have left the live cluster, but still have their disks.
type remains struct {
	nodes []*machine
	// whole is set if the nodes include a majority of an earlier cluster's directory, so that they can run as that cluster.
	whole bool
	// mustStop is set if the nodes must exit when they meet the live cluster. It is false after a restore that does not supersede their cluster.
	mustStop bool
}

// keep remembers the nodes that have just left, for returnOldNodes, and deletes the disks of those that left before.
func (o *operation) keep(left *remains) (err error) {
	if o.former != nil {
		err = o.live.Load().scrap(o.former.nodes...)
	}
	o.former = left
	return err
}

// returnOldNodes restarts the nodes that left last. At first they are cut off from the live cluster, and must not have objects
// deleted even if they can run as their old cluster. When the partition ends, they must stop (see remains.mustStop).
func (o *operation) returnOldNodes(ctx context.Context) error {
	if o.former == nil {
		if err := o.leave(ctx); err != nil {
			return err
		}
	}
	left := o.former
	old, err := o.newCluster(0)
	if err != nil {
		return err
	}
	old.nodes.Store(&left.nodes)
	all := append(old.members(), old.router)
	for _, m := range left.nodes {
		m.join = func() []string { return append(old.addresses(), o.live.Load().addresses()...) }
	}
	o.say("starts %v", old.addresses())
	_, heal := o.partition(all, true)
	if old.start(); left.whole {
		o.probe(ctx, old)
	}
	heal()
	err = await(ctx, 3*time.Minute, func() error {
		if left.mustStop && slices.ContainsFunc(left.nodes, (*machine).runs) {
			return fmt.Errorf("some of %v still run beside the live cluster", old.addresses())
		}
		return nil
	})
	if errors.Is(err, errStuck) {
		o.model.violate(RuleSuperseded, err.Error(), nil)
	}
	old.lose(all...)
	return errors.Join(err, old.conn.Close())
}
