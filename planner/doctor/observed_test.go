package doctor

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/reasons"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestWorkersAbsent(t *testing.T) {
	// Each group is the time since its last poll. A leader that has seen none is "new", or "busy" if leases are left.
	for groups, want := range map[string]time.Duration{
		"":               0,
		"29s":            0,
		"5m,4m":          4 * time.Minute,
		"5m,3s":          0, // The workers are full, and report to one group.
		"5m,0s":          0, // A leader does not respond.
		"5m,new 3s":      5 * time.Minute,
		"3s,new 5m":      0,
		"5m,busy 3s":     0,
		"new 2m,new 10s": 2 * time.Minute,
	} {
		response := &adminv1.CompactionStatusResponse{}
		for _, group := range strings.FieldsFunc(groups, func(r rune) bool { return r == ',' }) {
			words := strings.Fields(group)
			unpolled, _ := time.ParseDuration(words[len(words)-1])
			status := &nodev1.CompactionStatusResponse{UnpolledFor: int64(unpolled), Polled: len(words) == 1}
			if words[0] == "busy" {
				status.Levels = []*nodev1.LevelBacklog{{JobsInProgress: 1}}
			}
			response.Groups = append(response.Groups, &adminv1.GroupCompaction{Status: status})
		}
		if got := WorkersAbsent(response); got != want {
			t.Errorf("%q: got %s, want %s", groups, got, want)
		}
	}
}

// This tests the invariant advice-is-observed. Queries have failed for lack of a quorum, and node a has just started or not.
func TestNoAdviceToStartRunningNodes(t *testing.T) {
	for _, c := range []struct {
		down, reason string
		uptime       time.Duration
		leaderless   bool
		want         string
	}{
		{"", reasons.GroupUnavailable, time.Second, false,
			`^warning: 1 node has just started, and is catching up; some queries have failed in the last seconds; nothing yet`},
		{"", reasons.GroupUnavailable, time.Second, true, `^critical: no node leads group 2, .*: 1 node .* catching up; all .*; nothing yet`},
		{"", reasons.GroupUnavailable, time.Hour, false, `^warning: cluster: calls .*; all nodes respond, so check that -node.address`},
		{"", reasons.Denied, time.Second, false, `^critical: .*denies`},
		{"b", reasons.GroupUnavailable, time.Second, false, `^critical: 1 of 4 nodes is down; .*; start the listed nodes`},
	} {
		s := surveyOf(c.down)
		if c.leaderless {
			s.Status.Nodes[1].Replicas, s.Status.ServingGroups = nil, []uint64{3, 4}
			s.State = &nodev1.ClusterStateResponse{LeaderNodeId: "a", Findings: []*nodev1.Finding{{
				Severity: critical, Code: "no-quorum", Subject: "group 2",
				Command: "start the missing nodes again; if they are lost for good: skerry recover 2",
			}}}
		}
		s.Activity = &adminv1.GetActivityResponse{
			Nodes: []*adminv1.NodeActivity{{NodeId: "a", Activity: &nodev1.ActivityResponse{Uptime: int64(c.uptime)}}},
			CallFailures: &nodev1.CallFailures{
				RouterId: "r", Lasting: int64(time.Minute), Queries: &nodev1.CallCount{Calls: 9, Failed: 9},
				Outcomes: []*nodev1.CallOutcome{{Client: "q", Method: "QueryMetadata", Reason: c.reason, Calls: 9}},
			},
		}
		v := s.Verdict()
		got := fmt.Sprintf("%s: %s; %s; %s", v.Level, v.Cause, v.Effect, v.Remedy)
		if !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%+v: got %s", c, got)
		}
		if all := fmt.Sprint(s.Findings()); c.down == "" && (strings.Contains(all, "start the") || strings.Contains(all, "recover")) {
			t.Errorf("%+v: the findings are %s", c, all)
		}
	}
}

// All groups have their voters on the nodes a, b and c. The router cannot call b and c, and a still names the leaders.
func TestLeaderWithoutQuorumIsNoEvidence(t *testing.T) {
	const outage = "critical: 2 of 4 nodes are down; all queries and writes fail, for all tenants; " + startNodes
	const hidden = "warning: 2 of 4 nodes are running, but unreachable from this router; queries and writes still work"
	for _, c := range []struct {
		leaders string // of the groups 1 to 4
		serving []uint64
		want    string
	}{
		{"aaaa", nil, outage},
		{"abcb", nil, outage},
		{"baab", nil, outage},
		{"abcb", []uint64{2, 3, 4}, hidden},
	} {
		s := surveyOf("bc")
		s.Status.Map.Cluster = &clusterv1.Cluster{ActiveVersion: clusterv1.MaxFormat}
		s.Status.ServingGroups, s.Status.Nodes[0].Replicas, s.Status.Nodes[3].Replicas = c.serving, nil, nil
		s.State = &nodev1.ClusterStateResponse{LeaderNodeId: "a"}
		s.State.Findings = []*nodev1.Finding{unreachableFinding("b", "")}
		for i, group := range s.Status.Map.Groups {
			first := 10 * group.GroupId
			for j, id := range []string{"a", "b", "c"} {
				group.Replicas = append(group.Replicas, &clusterv1.Replica{
					ReplicaId: first + uint64(j), NodeId: id, Role: clusterv1.ReplicaRole_REPLICA_ROLE_VOTER,
				})
			}
			s.Status.Nodes[0].Replicas = append(s.Status.Nodes[0].Replicas, &nodev1.GroupReplica{
				GroupId: group.GroupId, ReplicaId: first, LeaderReplicaId: first + uint64(c.leaders[i]-'a'),
				RespondingVoters: []uint64{first + 1, first + 2},
			})
		}
		v := s.Verdict()
		got := fmt.Sprintf("%s: %s; %s; %s", v.Level, v.Cause, v.Effect, v.Remedy)
		if !strings.HasPrefix(got, c.want) || strings.Contains(got, "partial-queries") {
			t.Errorf("leaders %s, serving %v: got %s", c.leaders, c.serving, got)
		}
		if all := fmt.Sprint(s.Findings()); strings.Contains(all, "takes part in Raft") != (c.want == hidden) {
			t.Errorf("leaders %s, serving %v: the findings are %s", c.leaders, c.serving, all)
		}
	}
}

func TestClusterAndCompactionHaveOneVerdict(t *testing.T) {
	const now, absent = int64(3 * time.Hour), int64(40 * time.Second)
	const missed = `^warning: no compaction-worker has polled for 40s; start the compaction-workers`
	backlog := func(running uint64) []*nodev1.LevelBacklog {
		return []*nodev1.LevelBacklog{{DueSince: 1, JobsInProgress: running}}
	}
	for name, c := range map[string]struct {
		status *nodev1.CompactionStatusResponse
		want   string
	}{
		"a new cluster":   {&nodev1.CompactionStatusResponse{UnpolledFor: absent}, `^good`},
		"workers stopped": {&nodev1.CompactionStatusResponse{UnpolledFor: absent, Polled: true}, missed},
		"blocks wait":     {&nodev1.CompactionStatusResponse{UnpolledFor: absent, Levels: []*nodev1.LevelBacklog{{}}}, missed},
		"tombstones wait": {&nodev1.CompactionStatusResponse{UnpolledFor: absent, Tombstones: 1}, missed},
		"nobody takes any": {
			&nodev1.CompactionStatusResponse{Levels: backlog(0)}, `^warning: .*late: no job is running; .* check`,
		},
		"too few workers": {
			&nodev1.CompactionStatusResponse{Levels: backlog(6)}, `late: the workers are busy, with 6 jobs running; check`,
		},
		"resumed": {
			&nodev1.CompactionStatusResponse{Levels: backlog(6), PausedUntil: now},
			`^warning: .*late: the workers are catching up, with 6 jobs running; nothing if .* otherwise check`,
		},
		"resumed, and paced": {
			&nodev1.CompactionStatusResponse{Levels: backlog(6), PausedUntil: now, Paced: true},
			`catching up.* otherwise the nodes limit`,
		},
	} {
		s := surveyOf("")
		c.status.Now = now
		s.Compaction.Groups = []*adminv1.GroupCompaction{{GroupId: 2, Status: c.status}}
		for _, v := range []Verdict{s.Verdict(), CompactionVerdict(s.Compaction)} {
			got := fmt.Sprintf("%s: %s; %s", v.Level, v.Cause, v.Remedy)
			if !regexp.MustCompile(c.want).MatchString(got) {
				t.Errorf("%s: got %s", name, got)
			}
		}
	}
	stuck := &nodev1.CompactionStatusResponse{Levels: backlog(6), Stalls: []*nodev1.Stall{{}}}
	why, _ := explainLateness(&adminv1.CompactionStatusResponse{Groups: []*adminv1.GroupCompaction{{Status: stuck}}})
	if why != "some jobs do not get done" {
		t.Errorf("with a stall: got %s", why)
	}
}
