package simcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file takes the majority from one group after another, while no other fault or operation runs. So the model knows
// exactly which calls must succeed.

const (
	outageNodes = 6
	// noticeTime is how long routers may take to notice a loss, and workers to get rid of its results.
	noticeTime = 30 * time.Second
)

// outage is the loss of a majority of one group's voters. Other groups on the same nodes may be lost with it.
type outage struct {
	*cluster
	layout  *clusterv1.Map
	lost    map[uint64]bool
	partial bool
}

// togglePartial changes the setting partial-queries now and then, so that random faults meet both values.
func (s *simulation) togglePartial(ctx context.Context) {
	random := rand.New(rand.NewPCG(s.plan.Seed, 2))
	for sleep(ctx, time.Duration(random.Int64N(int64(s.plan.Length/2)))) {
		// The change fails in old formats and during faults, and the next round tries again.
		_ = s.live.Load().changeSettings(ctx, func(s *clusterv1.Settings) { s.PartialQueries = !s.PartialQueries })
	}
}

// loseGroups spreads the cluster over more nodes, and then stages the plan's outages.
func (s *simulation) loseGroups() {
	o := &operation{simulation: s, kind: kind{name: "outage"}, random: rand.New(rand.NewPCG(s.plan.Seed, 1)), touched: allTenants}
	err := errors.Join(o.grow(s.life, outageNodes), o.finalize(s.life))
	if err == nil {
		err = o.change(s.life, func(_ *clusterv1.Map, request *nodev1.OperateRequest) {
			goal := &clusterv1.RebalanceGoal{StreamGroups: 2, Fill: true}
			action := &nodev1.RebalanceAction{Action: nodev1.RebalanceAction_ACTION_START, Goal: goal}
			request.Action = &nodev1.OperateRequest_Rebalance{Rebalance: action}
		}, rebalanceLeft)
	}
	first := o.random.IntN(1000)
	for i := 0; i < s.plan.Outages && err == nil; i++ {
		err = o.loseGroup(s.life, first+i)
	}
	if err != nil && s.life.Err() == nil {
		s.model.locked(func() { s.model.violate(RuleIsolated, err.Error(), nil) })
	}
}

// loseGroup stages the outage of the nth group, counted in a circle, and judges it with partial queries off and on.
func (o *operation) loseGroup(ctx context.Context, nth int) error {
	c := o.live.Load()
	setPartial := func(on bool) error {
		return o.repeat(ctx, func(c *cluster) error {
			return c.changeSettings(ctx, func(s *clusterv1.Settings) { s.PartialQueries = on })
		})
	}
	if err := setPartial(false); err != nil {
		return err
	}
	m, err := o.restingLayout(ctx)
	if err != nil {
		return err
	}
	groups := m.Proto().GetGroups()
	victims, lost := c.majorityOf(m, groups[nth%len(groups)], o.random)
	o.say("takes the majority from the groups %v", lost)
	defer sleep(ctx, recoveryTime)
	defer o.model.begin(&o.faults)()
	if o.random.IntN(2) == 0 {
		_, heal := o.partition(victims[:1], true)
		defer heal()
		victims = victims[1:]
	}
	for _, victim := range victims {
		_, start := restart(victim, errCrashed)
		defer start()
	}
	x := &outage{cluster: c, layout: m, lost: lost}
	sleep(ctx, noticeTime)
	err = errors.Join(x.judgeCalls(ctx), x.judgeCompaction(ctx))
	if err == nil && !lost[clusterv1.DirectoryGroup] {
		err = setPartial(true)
		x.partial = true
		sleep(ctx, pollInterval)
		err = errors.Join(err, x.judgeCalls(ctx))
	}
	return err
}

// restingLayout waits until the map has stopped changing, and returns it.
func (o *operation) restingLayout(ctx context.Context) (m *clusterv1.Map, err error) {
	err = o.repeat(ctx, func(c *cluster) error {
		before, beforeErr := c.state(ctx)
		sleep(ctx, recoveryTime)
		after, err := c.state(ctx)
		if err = errors.Join(err, beforeErr, c.settled(ctx)); err != nil {
			return err
		}
		if before.GetMap().GetCluster().GetMapVersion() != after.GetMap().GetCluster().GetMapVersion() {
			return errors.New("the map still changes")
		}
		m, err = clusterv1.NewMap(after.GetMap())
		return err
	})
	return m, err
}

// majorityOf returns the machines of a majority of a group's voters, and the groups that need them. Of several random
// majorities, it takes the one that the fewest groups need.
func (c *cluster) majorityOf(m *clusterv1.Map, g *clusterv1.Group, random *rand.Rand) (victims []*machine, lost map[uint64]bool) {
	for range 10 {
		var down []string
		for _, voter := range shuffled(random, slices.Clone(g.Voters()))[:len(g.Voters())/2+1] {
			down = append(down, m.Node(voter.GetNodeId()).GetApiAddress())
		}
		isDown := func(r *clusterv1.Replica) bool { return slices.Contains(down, m.Node(r.GetNodeId()).GetApiAddress()) }
		needing := map[uint64]bool{}
		for _, other := range m.Proto().GetGroups() {
			if left := slices.DeleteFunc(slices.Clone(other.Voters()), isDown); 2*len(left) <= len(other.Voters()) {
				needing[other.GetGroupId()] = true
			}
		}
		if lost == nil || len(needing) < len(lost) {
			lost = needing
			victims = slices.DeleteFunc(c.members(), func(m *machine) bool { return !slices.Contains(down, m.address) })
		}
	}
	return victims, lost
}

// needs reports whether a lost group owns a tenant's shard, or for the empty tenant a stream.
func (x *outage) needs(tenant string, shard uint32) bool {
	return x.lost[x.layout.Lookup(clusterv1.BlockPoint(tenant, shard)).GetGroupId()]
}

func (x *outage) needsSpan(keyspace clusterv1.Keyspace, lo, hi uint64) bool {
	for _, piece := range x.layout.Cover(keyspace, lo, hi) {
		if x.lost[piece.GroupID] {
			return true
		}
	}
	return false
}

// judgeCalls checks that the queries of each tenant succeed unless they need a lost group, and otherwise fail at once.
func (x *outage) judgeCalls(ctx context.Context) (err error) {
	streamsLost := x.needsSpan(clusterv1.Keyspace_KEYSPACE_STREAM, 0, 0)
	for _, t := range x.model.tenants {
		lo, hi := clusterv1.TenantSpan(t.name)
		ownLost := x.needsSpan(clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi)
		queriesFail := ownLost || (streamsLost && !x.partial)
		err = errors.Join(err,
			judgeCall("a query of "+t.name, queriesFail, func() error { return second(x.queryAsFrontend(ctx, t)) }),
			judgeCall("a label query of "+t.name, queriesFail, func() error { return x.queryLabels(ctx, x.cluster, t) }),
			judgeCall("a complete query of "+t.name, ownLost || streamsLost, func() error { return second(x.queryBlocks(ctx, t)) }),
			judgeCall("GetTenant of "+t.name, ownLost, func() error { return x.queryTenant(ctx, x.cluster, t) }))
	}
	return err
}

func second(_ []*metastorev1.BlockMeta, err error) error { return err }

func judgeCall(what string, mustFail bool, call func() error) error {
	began := time.Now()
	switch err := call(); {
	case err != nil && !mustFail:
		return fmt.Errorf("%s needs no lost group, but fails: %w", what, err)
	case err == nil && mustFail:
		return fmt.Errorf("%s needs a lost group, but succeeds", what)
	case mustFail && time.Since(began) > time.Second:
		return fmt.Errorf("%s needs a lost group, but fails only after %s: %w", what, time.Since(began), err)
	}
	return nil
}

// judgeCompaction adds a segment to each healthy stream, and checks that the workers compact it.
func (x *outage) judgeCompaction(ctx context.Context) error {
	var added []*datum
	for shard := uint32(1); shard <= shards; shard++ {
		if x.needs("", shard) {
			continue
		}
		id := ulid.Make()
		var d *datum
		x.model.locked(func() { d = x.model.tenants[0].send(0, id.Timestamp()) })
		x.flush(ctx, id, shard, []*datum{d})
		added = append(added, d)
	}
	// The time allows for jobs that crash, as some always do.
	return await(ctx, x.scale.compaction.Compaction.Levels[0].AgeMax+2*time.Minute, func() (err error) {
		x.model.locked(func() {
			for _, d := range added {
				if d.stored.IsZero() || len(d.objects[0].results) == 0 {
					err = fmt.Errorf("%s is in a healthy stream, but was not added or not compacted", d)
				}
			}
		})
		return err
	})
}
