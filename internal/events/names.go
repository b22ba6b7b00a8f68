package events

import (
	"time"

	"go.uber.org/zap"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Name says what an event means, so that its text can be reworded. Names are stored, and must not change.
type Name string

// These are the names. General is for events that have no sentence of their own, and Routine is for those that get no line.
const (
	General            Name = "general"
	Routine            Name = "routine"
	Started            Name = "started"
	Stopped            Name = "stopped"
	Crashed            Name = "crashed"
	Joined             Name = "joined"
	Elected            Name = "elected"
	LeaderLost         Name = "leader-lost"
	LeaderBack         Name = "leader-back"
	LeaderTransfer     Name = "leader-transfer"
	ReplicaAdded       Name = "replica-added"
	NodeRemoved        Name = "node-removed"
	NodeGivenUp        Name = "node-given-up"
	OperationDone      Name = "operation-done"
	RebalanceStarted   Name = "rebalance-started"
	RebalanceEnded     Name = "rebalance-ended"
	RebalanceStopped   Name = "rebalance-stopped"
	FindingGone        Name = "finding-gone"
	FindingCritical    Name = "finding-critical"
	FindingWarning     Name = "finding-warning"
	RequestFailed      Name = "request-failed"
	ChangeMade         Name = "change-made"
	BlocksImported     Name = "blocks-imported"
	TombstonesImported Name = "tombstones-imported"
	BlocksForgotten    Name = "blocks-forgotten"
	BackupLoaded       Name = "backup-loaded"
	RaftUnreachable    Name = "raft-unreachable"
)

// rule turns events into a sentence.
type rule struct {
	level string
	// Events that are alike share a line, within this time after the first.
	window time.Duration
	// sentence names fields and values with $. It is empty for a routine event.
	sentence string
}

const moment = 10 * time.Second

var rules = map[Name]rule{
	Routine:            {},
	LeaderTransfer:     {},
	Started:            {"", 0, "$nodes started, with version $version"},
	Stopped:            {"", 0, "$nodes was shut down"},
	Crashed:            {"warning", 0, "$nodes crashed or was killed, or its machine failed"},
	Joined:             {"", 2 * moment, "$nodes joined the cluster"},
	Elected:            {"", moment, "$groups elected a new leader, on $nodes"},
	LeaderLost:         {"warning", moment / 3, "$groups had no leader for 5 s, as seen by $nodes"},
	LeaderBack:         {"resolved", moment / 3, "$groups had a leader again, as seen by $nodes"},
	ReplicaAdded:       {"", time.Minute, "$groups got new replicas on $nodes (first reason: $cause)"},
	NodeRemoved:        {"", 0, "$nodes was removed from the cluster"},
	NodeGivenUp:        {"warning", 0, "$nodes was given up as lost: $cause"},
	OperationDone:      {"", time.Minute, "the cluster completed $items"},
	RebalanceStarted:   {"", time.Minute, "rebalance $id was started$by"},
	RebalanceEnded:     {"", 0, "$text"},
	RebalanceStopped:   {"", 0, "rebalance $id was stopped$by$progress"},
	FindingGone:        {"resolved", 0, "doctor no longer finds $code for $subject"},
	FindingCritical:    {"critical", 0, "doctor found $code for $subject: $cause"},
	FindingWarning:     {"warning", 0, "doctor found $code for $subject: $cause"},
	RequestFailed:      {"", 0, "a request$by failed: $text$change: $error"},
	ChangeMade:         {"", 0, "a change was made$by: $text$change"},
	BlocksImported:     {"", time.Hour, "blocks were imported through $nodes"},
	TombstonesImported: {"", time.Hour, "objects were scheduled for deletion$by"},
	BlocksForgotten:    {"", time.Hour, "blocks were taken out of the index$by"},
	BackupLoaded:       {"", time.Hour, "a backup was loaded$by"},
	RaftUnreachable:    {"warning", time.Minute, "$nodes could not reach the Raft port $address"},
}

// ruleOf returns the general rule also for a name of a later release (invariant problems-are-told).
func ruleOf(name Name, e *nodev1.Event) rule {
	if r, known := rules[name]; known {
		return r
	}
	r := rule{"", period, "$nodes reported: $details"}
	failed := e.Fields["error"] != ""
	if failed || Kind(e.Kind) == Warning {
		r.level = "warning"
	}
	if failed && Kind(e.Kind) == Process {
		r.window = 0
	}
	return r
}

// Values holds the parts of an event's text that its sentence needs.
type Values = map[string]string

// New returns an event with a name. The values may be nil.
func (k Kind) New(name Name, text string, values Values) *nodev1.Event {
	return &nodev1.Event{Kind: string(k), Name: string(name), Text: text, Values: values, Fields: map[string]string{}}
}

// tag is the value of the field that makes a log line an event. The log shows only the kind.
type tag struct {
	kind   Kind
	name   Name
	values Values
}

func (t tag) String() string { return string(t.kind) }

// Field returns the field that makes a log line an event of this kind. The values may be nil.
func (k Kind) Field(name Name, values Values) zap.Field {
	return zap.Stringer(kindField, tag{k, name, values})
}
