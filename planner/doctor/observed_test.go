package doctor

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/reasons"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestWorkersAbsent(t *testing.T) {
	// Each group is the time since its last poll. A leader that has seen none is "new", or "busy" if leases are left.
	for groups, want := range map[string]time.Duration{
		"":               0,
		"29s":            0,
		"5m,4m":          4 * time.Minute,
		"5m,3s":          0, // The workers are full, and report to one group.
		"5m,0s":          0, // A leader does not respond, or runs release 0.7.0.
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
