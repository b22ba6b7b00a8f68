package doctor

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
	"github.com/skerrydb/skerry/cmd/internal/cli/survey"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// compactionLate is how long blocks must be overdue to cause the finding compaction-late.
const compactionLate = 5 * time.Minute

// examine runs doctor against a fake cluster, and returns the severity, code and subject of each finding.
func examine(t *testing.T, prepare func(*routertest.Cluster)) ([]string, error) {
	t.Helper()
	state := routertest.NewCluster()
	state.Heal()
	prepare(state)
	addr, stop, err := routertest.StartOf(state)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	c := &client.Client{Addr: addr, Timeout: 5 * time.Second}
	conn, err := c.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	surveyed, err := survey.Take(t.Context(), c, conn, time.Millisecond)
	var found []string
	for _, f := range newDoctorView(surveyed).Findings {
		found = append(found, strings.ReplaceAll(f.Severity+" "+f.Code+" "+f.Subject, addr, "ADDR"))
	}
	return found, err
}

func TestDoctor(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*routertest.Cluster)
		want    []string
	}{
		"well": {func(*routertest.Cluster) {}, nil},
		"copies stay behind": {
			func(f *routertest.Cluster) { f.State.Nodes[2].Report.MapVersion, f.State.Map.Cluster.MapVersion = 6, 7 },
			[]string{"warning map-behind node " + routertest.NodeC},
		},
		"copies follow": {
			func(f *routertest.Cluster) {
				f.State.Nodes[2].Report.MapVersion = 6
				f.Steps = []func(){func() { f.State.Nodes[2].Report.MapVersion = 7 }}
			}, nil,
		},
		"a group has no leader for a moment": {
			func(f *routertest.Cluster) {
				f.State.Findings = []*nodev1.Finding{{Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "no-leader", Subject: "group 2"}}
				f.Steps = []func(){func() {}, func() { f.State.Findings = nil }}
			}, nil,
		},
		"a group has no leader": {
			func(f *routertest.Cluster) {
				f.State.Findings = []*nodev1.Finding{{Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "no-leader", Subject: "group 2"}}
			},
			[]string{"critical no-leader group 2"},
		},
		"the dead have old copies": {
			func(f *routertest.Cluster) { f.State.Nodes[1].Alive, f.State.Nodes[1].Report.MapVersion = false, 1 }, nil,
		},
		"the router is of another release": {
			func(f *routertest.Cluster) {
				for _, node := range f.State.Map.Nodes {
					node.Version = "v2"
				}
			},
			[]string{"info mixed-versions router ADDR"},
		},
		"the directory says it first": {
			func(f *routertest.Cluster) {
				f.Well = false
				f.State.Nodes[1].Alive = false
				f.State.Findings = []*nodev1.Finding{{Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "node-silent", Subject: "node " + routertest.NodeB}}
			},
			[]string{"critical node-silent node " + routertest.NodeB},
		},
		"alive, but not for the router": {
			func(f *routertest.Cluster) { f.Well = false },
			[]string{"warning node-unreachable node " + routertest.NodeB},
		},
		"removed nodes may be switched off, or still have their last map": {
			func(f *routertest.Cluster) {
				f.Well = false
				f.State.Map.Nodes[1].State = clusterv1.NodeState_NODE_STATE_REMOVED
				f.State.Nodes[1].Report.MapVersion = 1
			}, nil,
		},
		"dead letters": {
			func(f *routertest.Cluster) { f.Letters = true },
			[]string{"warning dead-letters-unseen node " + routertest.NodeA, "warning dead-letters-late group 3", "warning dead-letters-rejected objects"},
		},
		"dead letters that nobody takes": {
			func(f *routertest.Cluster) { f.State.Map.Cluster.ActiveVersion = clusterv1.SecondFormat },
			[]string{"warning dead-letters-left objects"},
		},
		"no object store is set": {
			func(f *routertest.Cluster) { f.ObjectsUnset = true },
			[]string{"warning objects-unset objects"},
		},
		"no worker takes blocks": {
			func(f *routertest.Cluster) { f.DueSince = routertest.Ago(compactionLate) },
			[]string{"warning compaction-late group 2"},
		},
		"blocks were due a moment ago": {
			func(f *routertest.Cluster) { f.DueSince = routertest.Ago(compactionLate - time.Second) }, nil,
		},
		"compaction is paused": {
			func(f *routertest.Cluster) { f.Paused = true },
			[]string{"warning compaction-paused group 3"},
		},
		"transfers are late": {
			func(f *routertest.Cluster) { f.Late = true },
			[]string{"warning transfers-late group 2"},
		},
		"no cluster yet": {
			func(f *routertest.Cluster) {
				f.StatusFault = status.Error(codes.Unavailable, "no node that answers belongs to a cluster: found one")
			},
			[]string{"critical no-cluster router ADDR"},
		},
		"no directory, no leaders": {
			func(f *routertest.Cluster) { f.Fault = status.Error(codes.Unavailable, "leaders change") },
			[]string{"critical directory-unavailable group 1", "critical no-leader group 2", "critical no-leader group 3"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := examine(t, c.prepare)
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("found %q, %v; want %q", got, err, c.want)
			}
		})
	}
}

// Package planner/doctor cannot import the objects.Cause constants, so it has a copy of their names. This test keeps the two in sync.
func TestEachCauseOfABucketIsFound(t *testing.T) {
	for _, cause := range []objects.Cause{
		objects.CauseDenied, objects.CauseCredentials, objects.CauseClock, objects.CauseRegion,
		objects.CauseMissing, objects.CauseThrottled, objects.CauseSlow, objects.CauseFailing,
	} {
		report := objects.Report(cause.Mark(errors.New("no")))
		nodes := []*adminv1.NodeDLQ{{NodeId: "a", Status: &nodev1.GetDLQStatusResponse{Interval: 1, ListError: report}}}
		found := diagnosis.Survey{DeadLetters: &adminv1.GetDLQStatusResponse{Nodes: nodes}, BucketFaults: findings.BucketFaults(nodes)}.Findings()
		if len(found) != 1 || found[0].GetCode() != "bucket-"+string(cause) || !strings.HasPrefix(found[0].GetCommand(), cause.Remedy()) {
			t.Errorf("%s: found %v", cause, found)
		}
	}
}

// An unauthorized caller gets a permission error, and no information about the cluster's health.
func TestDoctorWithoutPermission(t *testing.T) {
	_, err := examine(t, func(f *routertest.Cluster) { f.Fault = status.Error(codes.PermissionDenied, "no") })
	if err == nil || !strings.Contains(err.Error(), "PERMISSION_DENIED") {
		t.Errorf("got %v", err)
	}
}

// The directory can consider all nodes alive, and so report nothing critical, while the router reaches no leader of a group.
func TestAnOutageFailsWithoutACriticalFinding(t *testing.T) {
	view := doctorView{Warnings: 1, headline: diagnosis.Verdict{Outage: true, Effect: "all queries fail"}}
	if err := view.verdict(false); err == nil || err.Error() != view.headline.Effect {
		t.Errorf("got %v", err)
	}
}

func TestEqualWarningsAreOneInTextOnly(t *testing.T) {
	status, state := routertest.Large()
	routertest.SlowDisks(status, 21)
	view := newDoctorView(&diagnosis.Survey{Status: status, State: state})
	var text strings.Builder
	if err := writeDiagnosis(&text, view, findings.Readable(status.Map)); err != nil {
		t.Fatal(err)
	}
	const nodes = "00000020, 00000019, 00000018, 00000017, 00000016 and 16 more"
	const cause = "on 00000020, for example, a sync of the node's disk takes 400ms"
	want := "Nodes " + nodes + ": " + cause + `. Writes and elections are slow.
  do           give the node a faster disk

WARNING: nodes ` + nodes + `: disk-slow
  cause        ` + cause + `
  consequence  writes and elections are slow
  do           give the node a faster disk

cluster c0ffee: 0 critical, 21 warnings, 0 for information; 30 of 30 nodes alive
`
	if text.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &text, want)
	}
	if len(view.Findings) != 21 || view.Findings[0].Subject != "node 00000000-1111" {
		t.Errorf("JSON has the findings %v", view.Findings)
	}
}
