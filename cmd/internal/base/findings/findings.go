// Package findings holds what commands and the status page both need to collect and show findings and events.
package findings

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/internal/shell"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// LateOutboxes is how many outboxes are examined in each group, starting with the oldest.
const LateOutboxes = 10

// BucketFaults parses the errors that nodes report about their bucket.
func BucketFaults(nodes []*adminv1.NodeDLQ) map[string]diagnosis.BucketFault {
	faults := map[string]diagnosis.BucketFault{}
	for _, node := range nodes {
		if cause, text, ok := objects.ParseReport(node.GetStatus().GetListError()); ok {
			faults[node.GetNodeId()] = diagnosis.BucketFault{Cause: string(cause), Text: text, Remedy: cause.Remedy()}
		}
	}
	return faults
}

// SelectEvents sets the times of a request, and checks its kind. An error starts with the name of the wrong parameter.
func SelectEvents(request *nodev1.ListEventsRequest, since, until string, now time.Time) error {
	for _, filter := range []*string{&request.Node, &request.Tenant, &request.Kind, &since, &until} {
		*filter = strings.TrimSpace(*filter) // A pasted value often has spaces around it.
	}
	from, err := timearg.ParseSince(since, now)
	if err != nil {
		return fmt.Errorf("since: %w", err)
	}
	request.Since = from.UnixNano()
	if request.Kind != "" && !slices.Contains(events.Kinds, events.Kind(request.Kind)) {
		return fmt.Errorf("kind is %.64q: want one of %v", request.Kind, events.Kinds)
	}
	if until == "" {
		return nil
	}
	to, err := timearg.Parse(until, now)
	if err != nil {
		return fmt.Errorf("until: %w", err)
	}
	if !to.After(from) {
		return fmt.Errorf("until is not after since, which is %s: set an earlier since", from.UTC().Format(time.RFC3339))
	}
	request.Until = to.UnixNano()
	return nil
}

// Readable returns a function that makes a message easier to read. It names nodes by their hosts or addresses, and removes
// gRPC's boilerplate. Commands get short ids instead, because another node can take over an address before they are run.
func Readable(m *clusterv1.RangeMap) func(string) string {
	shorten, names := Shortener(m), m.NodeNames()
	var inWords, inCommands []string
	for _, node := range m.GetNodes() {
		id, address := node.GetNodeId(), node.GetApiAddress()
		if both := address + " (" + shorten(id) + ")"; address != "" {
			inWords = append(inWords, id+" at "+address, both, id+" ("+address+")", both)
		}
		inWords = append(inWords, id, names[id])
		inCommands = append(inCommands, id, shorten(id))
	}
	words, commands := strings.NewReplacer(inWords...), strings.NewReplacer(inCommands...)
	return func(text string) (readable string) {
		for _, phrase := range shell.Split(netfault.OneLine(text)) {
			readable += words.Replace(phrase.Words) + commands.Replace(phrase.Command)
		}
		return readable
	}
}

// Shortener returns a function that abbreviates node ids to the shortest length, at least 8, that keeps them distinct.
func Shortener(m *clusterv1.RangeMap) func(string) string {
	const least = 8
	length := least
	nodes := m.GetNodes()
	for i, a := range nodes {
		for _, b := range nodes[:i] {
			common := 0
			for common < min(len(a.GetNodeId()), len(b.GetNodeId())) && a.GetNodeId()[common] == b.GetNodeId()[common] {
				common++
			}
			length = max(length, common+1)
		}
	}
	return func(id string) string { return id[:min(len(id), length)] }
}
