package doctor

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestCommonestReasonIsTheDiagnosis(t *testing.T) {
	// An outcome is written as "CLIENT METHOD REASON CALLS", and a dash stands for an empty field.
	for _, test := range []struct{ down, outcomes, want string }{
		{"", "q QueryMetadata client-untrusted 9, q QueryMetadata timeout 2, - AddBlock - 50",
			`^critical: .*no certificate.*; all queries fail: 11 of 11 requests of client q .*-tls.ca-file`},
		{"", "w AddBlock denied 9, w AddBlock - 1, w AddBlock invalid-request 20", `^warning: .*denies.*9 of 30 requests of client w`},
		{"", "w AddBlock denied 9, - AddBlock - 1", `^warning: .*9 of 9 requests of client w`},
		{"", "w PollCompactionJobs denied 9, w AddBlock denied 2", `^warning`},
		{"", "w AddBlock timeout 9", `^critical: .*time out.*all writes fail.*skerry events`},
		{"", "w AddBlock group-unavailable 9", `^warning: .*no quorum`}, // All probes succeed by now.
		{"", "w AddBlock of-a-later-release 9", `^critical: .*of-a-later-release`},
		{"a", "w AddBlock denied 9", `^critical: .*denies`},
		{"a", "w AddBlock timeout 9", `^critical: 1 of 4 nodes is down`},
		{"", "x - no-tls 99, - AddBlock - 9", `^good`},
	} {
		s, router := surveyOf(test.down), &nodev1.CallFailures{}
		for text := range strings.SplitSeq(test.outcomes, ",") {
			o := &nodev1.CallOutcome{}
			if _, err := fmt.Sscan(text, &o.Client, &o.Method, &o.Reason, &o.Calls); err != nil {
				t.Fatal(err)
			}
			for _, field := range []*string{&o.Client, &o.Method, &o.Reason} {
				*field = strings.Trim(*field, "-")
			}
			if isFailure(o) {
				router.Lasting = int64(time.Minute)
			}
			router.Outcomes = append(router.Outcomes, o)
		}
		s.Activity = &adminv1.GetActivityResponse{CallFailures: router}
		v := s.Verdict()
		if got := fmt.Sprintf("%s: %s; %s; %s", v.Level, v.Cause, v.Effect, v.Remedy); !regexp.MustCompile(test.want).MatchString(got) {
			t.Errorf("%s:\n got %s\nwant %s", test.outcomes, got, test.want)
		}
	}
}

func TestRejectedStrangerExplainsDeadLetters(t *testing.T) {
	s := surveyOf("")
	s.State = &nodev1.ClusterStateResponse{Findings: []*nodev1.Finding{{Severity: warning, Code: "adds-by-dead-letters"}}}
	rejected := []*nodev1.CallOutcome{{Client: "x", Reason: "no-tls", Calls: repeated}}
	s.Activity = &adminv1.GetActivityResponse{CallFailures: &nodev1.CallFailures{Outcomes: rejected}}
	if v := s.Verdict(); !strings.Contains(v.Cause, "does not use TLS") {
		t.Errorf("got %+v", v)
	}
}

// This tests the invariant no-recovery-for-a-group-that-commits, for a router that reaches only node a.
func TestUnreachableIsNotDown(t *testing.T) {
	for leader, want := range map[uint64]string{0: "2 of 4 nodes are down", 1: "2 of 4 nodes are running, but unreachable"} {
		s := surveyOf("bc")
		for i, id := range []string{"a", "b", "c"} {
			voter := &clusterv1.Replica{ReplicaId: uint64(10 + i), NodeId: id, Role: clusterv1.ReplicaRole_REPLICA_ROLE_VOTER}
			s.Status.Map.Groups[1].Replicas = append(s.Status.Map.Groups[1].Replicas, voter)
		}
		s.Status.Nodes[0].Replicas = []*nodev1.GroupReplica{{GroupId: 2, ReplicaId: 10, LeaderReplicaId: 10 * leader, RespondingVoters: []uint64{11, 12}}}
		s.Status.ServingGroups = []uint64{2 * leader}
		s.State = &nodev1.ClusterStateResponse{Findings: []*nodev1.Finding{
			{Severity: critical, Code: "no-quorum", Subject: "group 3", Command: "start them; if they are lost for good: skerry recover 2 3"},
		}}
		if got := s.Verdict().Cause; !strings.HasPrefix(got, want) || strings.Contains(s.Findings()[0].Command, "recover") != (leader == 0) {
			t.Errorf("got %s, and %v", got, s.Findings())
		}
	}
}

// Routers of 0.8.0 report no fields, and several routers may report the same one.
func TestUnknownFieldIsANote(t *testing.T) {
	router := func(id string, fields ...*nodev1.UnknownField) *adminv1.NodeActivity {
		return &adminv1.NodeActivity{Activity: &nodev1.ActivityResponse{
			CallFailures: &nodev1.CallFailures{RouterId: id, UnknownFields: fields},
		}}
	}
	field := &nodev1.UnknownField{Method: "QueryMetadata", Field: "QueryMetadataRequest.7", Client: "10.0.0.7"}
	s := surveyOf("")
	s.Activity = &adminv1.GetActivityResponse{Nodes: []*adminv1.NodeActivity{router("old"), router("a", field), router("b", field)}}
	var notes []string
	for _, f := range s.Findings() {
		if f.GetCode() == "unknown-field" {
			notes = append(notes, f.GetSubject()+": "+f.GetCause())
		}
	}
	const want = "field QueryMetadataRequest.7 in QueryMetadata: client 10.0.0.7 "
	if len(notes) != 1 || !strings.HasPrefix(notes[0], want) || fmt.Sprint(s.Verdict().Level) != "good" {
		t.Errorf("got %q, and %+v", notes, s.Verdict())
	}
}
