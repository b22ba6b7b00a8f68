// Package findings holds what skerry doctor and the status page both need to collect and show findings.
package findings

import (
	"strings"

	"github.com/skerrydb/skerry/internal/netfault"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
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

// Readable returns a function that makes a message easier to read. It names nodes as skerry nodes does, and removes gRPC's boilerplate.
func Readable(m *clusterv1.RangeMap) func(string) string {
	shorten := Shortener(m)
	var pairs []string
	for _, node := range m.GetNodes() {
		pairs = append(pairs, node.GetNodeId(), shorten(node.GetNodeId()))
	}
	names := strings.NewReplacer(pairs...)
	return func(text string) string { return names.Replace(netfault.OneLine(text)) }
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
