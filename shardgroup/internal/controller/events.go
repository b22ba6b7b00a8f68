package controller

import (
	"cmp"
	"fmt"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/words"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

var stepNames = map[placement.Kind]events.Name{
	placement.AddReplica:     events.ReplicaAdded,
	placement.RemoveNode:     events.NodeRemoved,
	placement.GiveUpNode:     events.NodeGivenUp,
	placement.TransferLeader: events.LeaderTransfer,
}

// stepEvent returns the field that makes the log line about a step an event.
func stepEvent(a placement.Action) zap.Field {
	values := events.Values{"groups": fmt.Sprint(a.Group), "nodes": a.Node, "cause": a.Reason}
	return events.Layout.Field(cmp.Or(stepNames[a.Kind], events.Routine), values)
}

// noteRebalance records an event if a change has started or ended a rebalance. That cannot wait, because the directory
// keeps only the latest rebalance. The status is from before the change, and who is empty for automatic changes.
func (c *Controller) noteRebalance(change *raftlogv1.DirectoryChange, who string, status *nodev1.RebalanceStatus) {
	begun, steered := change.GetBeginRebalance(), change.GetSteerRebalance()
	values := events.Values{"id": fmt.Sprint(cmp.Or(begun.GetId(), steered.GetId()))}
	note := func(name events.Name, what, why string) {
		c.log.Info("rebalance "+values["id"]+what, events.Layout.Field(name, values),
			zap.String("who", who), zap.String("why", why))
	}
	switch {
	case begun != nil:
		note(events.RebalanceStarted, " has started", change.GetReason())
	case steered.GetState() == clusterv1.Rebalance_STATE_DONE:
		moves := words.Count(len(status.GetRebalance().GetMoves()), "range move")
		note(events.RebalanceEnded, " has finished, with "+moves+" in its plan", "")
	case steered.GetState() == clusterv1.Rebalance_STATE_STOPPED:
		if _, made := placement.MovesMade(status); made != "" {
			values["progress"] = " (" + made + ")"
		}
		note(events.RebalanceStopped, " was stopped"+values["progress"], change.GetReason())
	}
}
