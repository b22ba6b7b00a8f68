package controller

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner/placement"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Silent returns, for each node that has stopped reporting, how long it has been silent, in nanoseconds. Every heartbeat response
// includes these durations, so that the next leader of the directory does not restart the repair timers from zero.
func (c *Controller) Silent() map[string]int64 {
	now, within := c.now(), c.placement().AliveWithin
	c.mu.Lock()
	defer c.mu.Unlock()
	silent := map[string]int64{}
	for _, node := range c.options.Cluster.Map().Proto().GetNodes() {
		id := node.GetNodeId()
		silence := now.Sub(c.since) + c.options.SilentBefore[id]
		view, heard := c.views[id]
		if heard {
			silence = now.Sub(view.LastHeard)
		}
		// Even a short silence counts if the node has not reported at all, or none would add up between frequent elections.
		if (silence > within || !heard) && !node.Gone() {
			silent[id] = int64(silence)
		}
	}
	return silent
}

// StopObstacle returns the reason why a node that wants to stop should wait, or "" if it may stop. A node that may stop is marked as
// stopping at once, so that the decision for the next node takes it into account.
func (c *Controller) StopObstacle(report *nodev1.NodeReport) string {
	if !report.GetWantsToStop() || report.GetStopping() {
		return ""
	}
	c.stops.Lock()
	defer c.stops.Unlock()
	picture, _, err := c.picture()
	if err != nil {
		return "the directory group cannot be read: " + err.Error()
	}
	id := report.GetNode().GetNodeId()
	obstacle := placement.StopObstacle(picture, c.placement(), id)
	if obstacle != "" {
		return obstacle
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	view := c.views[id]
	view.Report = proto.CloneOf(view.Report)
	view.Report.Stopping = true
	c.views[id] = view
	return ""
}

// ReadyObstacle returns the reason why a starting node should not report ready yet, or "" if it may.
func (c *Controller) ReadyObstacle(request *nodev1.HeartbeatRequest) string {
	if !request.GetStarting() {
		return ""
	}
	picture, _, err := c.picture()
	if err != nil {
		return "the directory group cannot be read: " + err.Error()
	}
	return placement.ReadyObstacle(picture, c.placement(), request.GetReport().GetNode().GetNodeId())
}

// Sick reports whether a node should send its clients to other nodes.
func (c *Controller) Sick(report *nodev1.NodeReport) bool {
	loses := slices.ContainsFunc(slices.Collect(maps.Values(report.GetRetransmitted())), func(percent uint32) bool { return percent > 0 })
	if !loses && !report.GetDisk().Starved() && report.GetCpu().GetThrottled() == 0 { // Most heartbeats need no judgement.
		return false
	}
	picture, _, err := c.picture()
	return err == nil && slices.ContainsFunc(placement.Judge(picture, c.placement()).Nodes, func(n placement.NodeHealth) bool {
		return n.Sick && n.ID == report.GetNode().GetNodeId()
	})
}
