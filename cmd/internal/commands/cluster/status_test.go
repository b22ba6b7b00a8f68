package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestStatusOfThirtyNodesStartsWithASummary(t *testing.T) {
	status, state := routertest.Large()
	check := func(want string) {
		t.Helper()
		var text strings.Builder
		if err := writeStatus(&text, newStatusView(status), diagnosis.Survey{Status: status, State: state}); err != nil {
			t.Fatal(err)
		}
		summary, tables, _ := strings.Cut(text.String(), "\nNODE ")
		if summary != "cluster c0ffee, map version 7, router version v1.2.3\n\n"+want {
			t.Errorf("got:\n%s\nwant:\n%s", summary, want)
		}
		if lines := strings.Count(tables, "\n"); lines != 1+30+2+120 {
			t.Errorf("the tables have %d lines", lines)
		}
	}
	state.Findings = []*nodev1.Finding{{Severity: nodev1.Finding_SEVERITY_INFO, Code: "leaders-uneven", Subject: "cluster"}}
	check(`30 of 30 nodes respond; 120 of 120 replicas run, in 40 groups
no warnings; to check calls, compaction and the bucket too: skerry doctor
`)

	routertest.SlowDisks(status, 21)
	for i, node := range status.Nodes[21:] {
		node.Replicas = nil
		node.Error = fmt.Sprintf("dial 10.0.0.%d:9097: connection refused", i)
	}
	for i := range 5 {
		state.Findings = append(state.Findings,
			&nodev1.Finding{Severity: nodev1.Finding_SEVERITY_WARNING, Code: "under-replicated", Subject: fmt.Sprint("group ", i+2)})
	}
	state.Findings = append(state.Findings, &nodev1.Finding{Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "no-quorum", Subject: "group 8"})
	check(`21 of 30 nodes respond; 84 of 120 replicas run, in 40 groups
CRITICAL: group 8: no-quorum
WARNING: nodes 00000020, 00000019, 00000018, 00000017, 00000016 and 16 more: disk-slow
WARNING: nodes 00000021, 00000022, 00000023, 00000024, 00000025 and 4 more: node-unreachable
WARNING: group 2: under-replicated
WARNING: group 3: under-replicated
for 3 more, and for causes and remedies: skerry doctor
`)
}
