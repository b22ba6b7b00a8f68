package events

import (
	"regexp"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file names the events that releases before 0.7.0 have stored. It is frozen: a new event needs only a Name.

func starts(pattern string) *regexp.Regexp { return regexp.MustCompile(`(?s)^(?:` + pattern + `)`) }

const (
	step    = `layout: the controller \w+ a step: `
	finding = `finding: (?P<code>[^:]*): (?P<subject>.*?)`
	end     = `( \(and \d+ more like it before\))?$`
)

// The first pattern applies that matches an event's kind and description. Its named groups are the event's values.
var legacyTexts = []struct {
	pattern *regexp.Regexp
	name    Name
}{
	{starts(`data: (made a backup|removed expired data|counted the blocks|Pin(:|$))`), Routine},
	{starts(step + `transfer leader, group (?P<groups>\d+),[^:]* node (?P<nodes>[^:]+):`), LeaderTransfer},
	{starts(step + `(transfer leader|remove replica|activate group)`), Routine},
	{starts(`layout: operation [^:]*, has (started|ended: rebalance \d+, state done)`), Routine},
	{starts(`process: starting`), Started},
	{starts(`process: stopping`), Stopped},
	{starts(`process: the process ended without`), Crashed},
	{starts(`layout: the node is part of a cluster now`), Joined},
	{starts(`election: this node was elected the group's leader`), Elected},
	{starts(`election: this node has known no`), LeaderLost},
	{starts(`election: the group has a leader`), LeaderBack},
	{starts(step + `add replica, group (?P<groups>\d+), node (?P<nodes>[^:]+): (?P<cause>.*?)` + end), ReplicaAdded},
	{starts(step + `remove node, node (?P<nodes>[^:]+)`), NodeRemoved},
	{starts(step + `give up node, node (?P<nodes>[^:]+): (?P<cause>.*)`), NodeGivenUp},
	{starts(`layout: operation \d+, (?P<items>[^:]*), has ended: state done`), OperationDone},
	{starts(`layout: rebalance (?P<id>\d+) has started`), RebalanceStarted},
	{starts(`layout: rebalance `), RebalanceEnded},
	{starts(finding + `: state gone` + end), FindingGone},
	{starts(finding + `: (cause .*, )?state critical` + end), FindingCritical},
	{starts(finding + `: (cause|state) `), FindingWarning},
	{starts(`operator: (?P<text>(?:[^:{"]|` + quoted + `)*) \(failed\): error `), RequestFailed},
	{starts(`operator: `), ChangeMade},
	{starts(`data: ImportBlocks(:|$)`), BlocksImported},
	{starts(`data: ImportTombstones(:|$)`), TombstonesImported},
	{starts(`data: ForgetBlocks(:|$)`), BlocksForgotten},
	{starts(`data: RestoreGroup(:|$)`), BackupLoaded},
	{starts(`warning: a node cannot be reached by Raft`), RaftUnreachable},
}

// legacyName does not see who made a change and why, because these are free text.
func legacyName(e *nodev1.Event) (Name, Values) {
	text := e.Kind + ": " + e.Redacted().Describe()
	for _, row := range legacyTexts {
		if match := row.pattern.FindStringSubmatch(text); match != nil {
			values := Values{}
			for i, value := range match {
				values[row.pattern.SubexpNames()[i]] = value
			}
			return row.name, values
		}
	}
	return General, nil
}
