package simcluster

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// addMergeable adds three old blocks to the partition of the given age.
func (s *simulation) addMergeable(ctx context.Context, t *tenant, shard uint32, age time.Duration) (err error) {
	for i := range time.Duration(3) {
		err = errors.Join(err, s.addPast(ctx, t, shard, s.model.sentBefore(t, age+time.Hour+i*time.Minute)))
	}
	return err
}

// toggleMerging turns merging on for short times, so that the merges of the past are spread over the whole run.
func (s *simulation) toggleMerging(ctx context.Context) {
	random := rand.New(rand.NewPCG(s.plan.Seed, 0))
	for sleep(ctx, time.Duration(random.Int64N(int64(s.plan.Length/3)))) {
		_ = s.live.Load().setMerging(ctx, true) // It fails in old formats and during faults, and the next round tries again.
		sleep(ctx, 15*time.Second)
		_ = s.live.Load().setMerging(ctx, false)
	}
}

func (c *cluster) setMerging(ctx context.Context, on bool) error {
	return c.changeSettings(ctx, func(s *clusterv1.Settings) { s.Merging = on })
}

func (c *cluster) changeSettings(ctx context.Context, edit func(*clusterv1.Settings)) error {
	state, err := c.state(ctx)
	if err != nil || c.playsPyroscope {
		return err
	}
	change := &raftlogv1.ChangeSettings{Before: cmp.Or(state.GetMap().GetCluster().GetSettings(), &clusterv1.Settings{})}
	change.Settings = proto.CloneOf(change.Before)
	edit(change.Settings)
	operation := &nodev1.OperateRequest{Action: &nodev1.OperateRequest_ChangeSettings{ChangeSettings: change}}
	_, err = c.operate(ctx, operation)
	return err
}
