package controller

import (
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner/placement"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Silent returns how long each silent node has been silent, in nanoseconds. Every node gets this with the response to
// its heartbeat, so that the next leader of the directory does not start the time until a repair again.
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
		if silence > within && !node.Gone() {
			silent[id] = int64(silence)
		}
	}
	return silent
}

// StopObstacle decides whether a node that wants to stop may do so, and returns the reason if it should wait. A node
// that may stop counts as stopping at once, so that of two nodes that ask together only one gets to go.
func (c *Controller) StopObstacle(report *nodev1.NodeReport) string {
	if !report.GetWantsToStop() || report.GetStopping() {
		return ""
	}
	c.stops.Lock()
	defer c.stops.Unlock()
	picture, _, err := c.picture()
	if err != nil {
		return "the directory cannot be read: " + err.Error()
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
