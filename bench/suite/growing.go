package suite

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Growth is the number of nodes and groups to add to a cluster.
type Growth struct {
	// Early is the number of nodes that join before the measurement. It lets the measurement start with an even number of nodes,
	// although a cluster is always created with an odd number.
	Early int
	// Nodes and Groups are added under load.
	Nodes, Groups int
}

// grow measures adds and queries before, during and after the cluster's growth. It then checks that no data was lost.
func (b *bed) grow() (map[string]uint64, error) {
	if _, err := b.cluster.Grow(b.ctx, b.Growth.Early, 0); err != nil {
		return nil, err
	}
	both, err := b.newBeside(nil)
	if err != nil {
		return nil, err
	}
	details := map[string]uint64{}
	for _, phase := range []string{"before", "during", "after"} {
		b.say(phase)
		done, blocks := make([]scenario.GroupDone, 2), b.session.Added()
		if phase == "during" {
			began, even := time.Now(), time.Time{}
			err = both.while(done, phase+"_", details, func(ctx context.Context) (err error) {
				even, err = b.cluster.Grow(ctx, b.Growth.Nodes, b.Growth.Groups)
				return err
			})
			details["even_ms"] = milliseconds(max(0, even.Sub(began)))
		} else if err = both.together(b.ctx, both.groups, done, phase+"_", details); err == nil {
			err = b.balance(phase+"_", details)
		}
		for i, name := range both.names() {
			run := result.Run{Scenario: phase + " " + name, Blocks: blocks}
			if phase != "before" {
				run.Beside, run.Baseline = "growth", "before "+name
			}
			err = errors.Join(err, both.noteRun(run, i, &done[i]))
		}
		if err != nil {
			return details, err
		}
	}
	return details, b.session.CheckBytes(b.ctx)
}

// balance records how evenly the load is spread: the fractions of the total load on the busiest group and on the busiest node, and the
// number of moves that a rebalance would still make.
func (b *bed) balance(prefix string, details map[string]uint64) error {
	ctx, cancel := context.WithTimeout(b.ctx, 5*time.Minute)
	defer cancel()
	admin := adminv1.NewAdminServiceClient(b.conns[0])
	answer, err := admin.PlanRebalance(ctx, &nodev1.PlanRebalanceRequest{})
	for ; err == nil && answer.GetPlan() == nil; answer, err = admin.PlanRebalance(ctx, &nodev1.PlanRebalanceRequest{}) {
		time.Sleep(100 * time.Millisecond)
	}
	if err != nil {
		return fmt.Errorf("read the load of the groups: %w", err)
	}
	state, err := admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	if err != nil {
		return err
	}
	groups, nodes, all := map[uint64]float64{}, map[string]float64{}, math.SmallestNonzeroFloat64
	for _, g := range answer.GetPlan().GetGroups() {
		groups[g.GetGroupId()], all = g.GetBefore().Processors(), all+g.GetBefore().Processors()
	}
	for _, g := range state.GetState().GetMap().GetGroups() {
		for _, replica := range g.GetReplicas() {
			nodes[replica.GetNodeId()] += groups[g.GetGroupId()]
		}
	}
	details[prefix+"busiest_group_percent"] = uint64(math.Round(100 * slices.Max(slices.Collect(maps.Values(groups))) / all))
	details[prefix+"busiest_node_percent"] = uint64(math.Round(100 * slices.Max(slices.Collect(maps.Values(nodes))) / all))
	details[prefix+"planned_moves"] = uint64(len(answer.GetPlan().GetMoves()))
	return nil
}
