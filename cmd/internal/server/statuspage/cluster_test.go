package statuspage

import (
	"html"
	"regexp"
	"strings"
	"testing"

	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// clusterText returns the words of the Cluster tab, with the colour of each badge in brackets.
func clusterText(t *testing.T, v clusterView) string {
	t.Helper()
	v.Zones = []zone{{Nodes: nodesOf(v.Survey.Status, nil, nil)}}
	v.Groups = groupsOf(v.Survey.Status)
	page, err := render("cluster", document[clusterView]{&frame{Details: true}, v})
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(`<span class="badge (\w+)">`).ReplaceAllString(string(page), "[$1] ")
	text = regexp.MustCompile(`<[^>]*>`).ReplaceAllString(text, " ")
	return strings.Join(strings.Fields(html.UnescapeString(text)), " ")
}

// Group 2 has one replica, on node a, which has applied nothing.
func TestNewGroupsAndReplicasAreStarting(t *testing.T) {
	const (
		creating, active = clusterv1.GroupState_GROUP_STATE_CREATING, clusterv1.GroupState_GROUP_STATE_ACTIVE
		voter, learner   = clusterv1.ReplicaRole_REPLICA_ROLE_VOTER, clusterv1.ReplicaRole_REPLICA_ROLE_LEARNER
		red              = "2 [critical] no leader a [critical] no response"
	)
	for name, c := range map[string]struct {
		state     clusterv1.GroupState
		role      clusterv1.ReplicaRole
		level     diagnosis.Level
		nodeError string
		want      string
	}{
		"a new group":                {creating, voter, diagnosis.Good, "", "2 [info] starting a [info] starting"},
		"a group that cannot start":  {creating, voter, diagnosis.Critical, "", red},
		"a new group's node is down": {creating, voter, diagnosis.Warning, "refused", red},
		"a learner":                  {active, learner, diagnosis.Warning, "", "no leader a [info] starting"},
		"a voter in doubt":           {active, voter, diagnosis.Good, "", "no leader a [info] starting"},
		"a voter that is missed":     {active, voter, diagnosis.Warning, "", red},
	} {
		group := &clusterv1.Group{GroupId: 2, State: c.state, Replicas: []*clusterv1.Replica{{NodeId: "a", Role: c.role}}}
		status := &adminv1.StatusResponse{
			Map:   &clusterv1.RangeMap{Groups: []*clusterv1.Group{group}},
			Nodes: []*adminv1.NodeStatus{{NodeId: "a", Error: c.nodeError}},
		}
		view := clusterView{Survey: diagnosis.Survey{Status: status}, Verdict: diagnosis.Verdict{Level: c.level}}
		got := clusterText(t, view)
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

func TestNewNodeIsStartingWhileItsReportIsAwaited(t *testing.T) {
	for awaited, want := range map[bool]string{true: "a [info] starting", false: "a [critical] no response"} {
		got := clusterText(t, clusterView{Survey: diagnosis.Survey{
			Status: &adminv1.StatusResponse{
				Map:   &clusterv1.RangeMap{Nodes: []*clusterv1.Node{{NodeId: "a"}}},
				Nodes: []*adminv1.NodeStatus{{NodeId: "a", Error: "refused"}},
			},
			State: &nodev1.ClusterStateResponse{Nodes: []*nodev1.NodeLiveness{{NodeId: "a", Unheard: awaited}}},
		}})
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestMovesStateEachFactOnce(t *testing.T) {
	const running, failed = clusterv1.Operation_STATE_RUNNING, clusterv1.Operation_STATE_FAILED
	copying := func(waits string) *clusterv1.MoveProgress {
		return &clusterv1.MoveProgress{Phase: "copying", Bytes: 200, TotalBytes: 800, BytesPerSecond: 100, Waits: waits}
	}
	for want, move := range map[string]*clusterv1.Operation{
		"running copying, 25% of 800 B, 100 B/s, 6s left": {State: running, Progress: copying("")},
		"running no leader copying, 25% of 800 B":         {State: running, Progress: copying("no leader")},
		"paused copying, 25% of 800 B":                    {State: running, Paused: true, Progress: copying("paused")},
		"cancelled ended – ago":                           {State: failed, Error: "cancelled"},
		"cancelled by bo: enough ended – ago":             {State: failed, Error: "cancelled by bo: enough"},
		"failed disk full ended – ago":                    {State: failed, Error: "disk full"},
	} {
		move.Kind, move.GroupId, move.After = clusterv1.Operation_KIND_MOVE, 2, []*clusterv1.Range{{GroupId: 3}}
		got := clusterText(t, clusterView{Operations: operationsOf([]*clusterv1.Operation{move})})
		if !strings.Contains(got, "move from group 2 to 3 "+want+" – ago") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
