package controller

import (
	"cmp"
	"fmt"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/planner/placement"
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
