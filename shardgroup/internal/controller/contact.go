package controller

import (
	"context"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/placement"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// awaitFollowers waits for further reports while it is unclear whether a voter is responding to its leader. After a restart or an
// election, the leader's last report may predate the voter's first response.
func (c *Controller) awaitFollowers(ctx context.Context) {
	deadline := c.now().Add(time.Duration(gatherBeats * float64(max(c.options.HeartbeatInterval, time.Second))))
	c.awaitGroups(ctx, deadline, placement.GroupHealth.Undecided)
}

// awaitGroups waits until no group is unclear, or until the deadline.
func (c *Controller) awaitGroups(ctx context.Context, deadline planner.Time, unclear func(placement.GroupHealth) bool) {
	for ctx.Err() == nil && c.now() <= deadline {
		picture, _, err := c.picture()
		if err != nil || !slices.ContainsFunc(placement.Judge(picture, c.placement()).Groups, unclear) {
			return
		}
		loops.Pause(ctx, c.options.HeartbeatInterval/10)
	}
}

// cutOffGroups returns, by node id, the groups in which the node's replica is cut off from its leader.
func cutOffGroups(judged placement.Judgement) map[string][]uint64 {
	groups := map[string][]uint64{}
	for _, g := range judged.Groups {
		for _, r := range g.Replicas {
			if r.CutOff {
				groups[r.Node] = append(groups[r.Node], g.ID)
			}
		}
	}
	return groups
}

// silentFollowers returns the ids of a group's replicas that are running but not responding to their leader.
func silentFollowers(judged placement.Judgement, groupID uint64) map[uint64]bool {
	silent := map[uint64]bool{}
	for _, g := range judged.Groups {
		if g.ID != groupID {
			continue
		}
		for _, r := range g.Replicas {
			silent[r.ID] = r.Silent
		}
	}
	return silent
}
