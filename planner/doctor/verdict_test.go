package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/placement"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// surveyOf returns a survey of four nodes a to d, which lead the groups 1 to 4. Group 2 has all streams, and the groups 3 and 4 each
// have half of the tenants.
func surveyOf(down string) Survey {
	const tenants, half = clusterv1.Keyspace_KEYSPACE_TENANT, 1 << 63
	m := &clusterv1.RangeMap{Ranges: []*clusterv1.Range{
		{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, GroupId: 2}, {Keyspace: tenants, Hi: half, GroupId: 3}, {Keyspace: tenants, Lo: half, GroupId: 4},
	}}
	s := Survey{Status: &adminv1.StatusResponse{Map: m, Probed: true}, Compaction: &adminv1.CompactionStatusResponse{}}
	for i, id := range []string{"a", "b", "c", "d"} {
		group := uint64(i + 1)
		m.Nodes, m.Groups = append(m.Nodes, &clusterv1.Node{NodeId: id, ApiAddress: id + ":1"}), append(m.Groups, &clusterv1.Group{GroupId: group})
		node := &adminv1.NodeStatus{NodeId: id, Replicas: []*nodev1.GroupReplica{{GroupId: group, ReplicaId: 1, LeaderReplicaId: 1}}}
		if strings.Contains(down, id) {
			node.Replicas, node.Error = nil, "refused"
		}
		if node.Error == "" && group > 1 {
			s.Status.ServingGroups = append(s.Status.ServingGroups, group)
		}
		s.Status.Nodes = append(s.Status.Nodes, node)
	}
	return s
}

func TestVerdict(t *testing.T) {
	failing := func(lasting time.Duration, tenants ...string) func(*Survey) {
		return func(s *Survey) {
			s.Activity = &adminv1.GetActivityResponse{CallFailures: &nodev1.CallFailures{Lasting: int64(lasting), LastError: "no", Tenants: tenants}}
		}
	}
	finding := func(codes ...string) func(*Survey) {
		return func(s *Survey) {
			s.State = &nodev1.ClusterStateResponse{}
			for i, code := range codes {
				s.State.Findings = append(s.State.Findings, &nodev1.Finding{
					Severity: warning, Code: code, Subject: fmt.Sprint("s", i), Cause: "cause", Consequence: "effect",
				})
			}
		}
	}
	byHalf := map[uint64]string{}
	for _, tenant := range strings.Fields("p q r s t u v w") {
		lo, _ := clusterv1.TenantSpan(tenant)
		byHalf[lo>>63] = tenant
	}
	for name, c := range map[string]struct {
		down   string
		change func(*Survey)
		want   string
	}{
		"healthy":   {"", failing(time.Second), "good: the cluster is healthy; nothing needs to be done [] []"},
		"directory": {"a", failing(0), "warning: 1 of 4 nodes is down; queries and writes still work, but nothing is repaired or changed [a at a:1] []"},
		"streams":   {"bc", failing(0, "p"), "critical: 2 of 4 nodes are down; all queries and writes fail, for all tenants [b at b:1 c at c:1] []"},
		"tenants": {"c", failing(0, byHalf[0], byHalf[1]), "critical: 1 of 4 nodes is down; the queries of about 50 % of the tenants fail; " +
			"other tenants and all writes are not affected [c at c:1] [" + byHalf[0] + "]"},
		"full outbox": {"c", func(s *Survey) {
			full := &nodev1.TransferStatusResponse{Full: &nodev1.FullOutboxes{Streams: []uint32{1}}}
			s.Transfers = &adminv1.TransferStatusResponse{Groups: []*adminv1.GroupTransfers{{GroupId: 2, Status: full}}}
		}, "critical: 1 of 4 nodes is down; the queries of about 50 % of the tenants fail; " +
			"writes still work, but compaction has stopped for all tenants of the streams with a full outbox [c at c:1] []"},
		"only calls fail": {"", failing(time.Minute), "warning: cluster: calls have been failing for 1m00s; the last error was: no; some queries or writes fail [] []"},
		"an old warning": {"", func(s *Survey) {
			failing(time.Minute)(s)
			s.Compaction.Groups = []*adminv1.GroupCompaction{{Status: &nodev1.CompactionStatusResponse{Paused: true}}}
		}, "warning: cluster: calls have been failing for 1m00s; the last error was: no; some queries or writes fail [] []"},
		"lost segments stall compaction": {"", finding("compaction-stalled", "object-absent", "object-absent"),
			"warning: the bucket lacks at least 2 indexed objects, such as s1; effect [] []"},
		"missing data and a node": {"a", func(s *Survey) {
			finding("segments-not-indexed")(s)
			s.State.LeaderNodeId = "b"
		}, "warning: s0: cause; effect; besides, 1 of 4 nodes is down [a at a:1] []"},
		"an old dead letter and a node": {"a", func(s *Survey) {
			finding("dead-letters-rejected")(s)
			s.State.LeaderNodeId = "b"
		}, "warning: 1 of 4 nodes is down; queries and writes still work, with less redundancy [a at a:1] []"},
		"a lost object and no writes": {"", finding("object-absent", "adds-stopped"), "warning: s1: cause; effect [] []"},
		"TLS": {"c", func(s *Survey) {
			s.Status.Nodes[2].Error = "x509: certificate signed by unknown authority"
			s.Status.ServingGroups = []uint64{2, 3, 4}
		}, "warning: 1 of 4 nodes is running, but refused because of TLS; queries and writes still work, with less redundancy [c at c:1] []"},
		"directory and calls": {"a", failing(time.Minute), "warning: 1 of 4 nodes is down; some queries or writes have failed in the last seconds [a at a:1] []"},
		"an election":         {"", func(s *Survey) { s.Status.Nodes[1].Replicas, s.Status.ServingGroups = nil, []uint64{3, 4} }, "unknown: not all groups respond; the probe of group 2 has failed, so calls may fail [] []"},
		"no response":         {"", func(s *Survey) { s.Compaction = nil }, "unknown: not all groups respond; their calls may fail [] []"},
	} {
		s := surveyOf(c.down)
		c.change(&s)
		v := s.Verdict()
		if got := fmt.Sprintf("%s: %s; %s %v %v", v.Level, v.Cause, v.Effect, v.Nodes, v.Tenants); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

// This tests the invariant claims-are-measured. Node b, which leads the streams, does not respond to the router.
func TestVerdictRestsOnResults(t *testing.T) {
	count := func(calls, failed uint64) *nodev1.CallCount { return &nodev1.CallCount{Calls: calls, Failed: failed} }
	for _, c := range []struct {
		serving       []uint64
		adds, queries *nodev1.CallCount
		want          string
	}{
		{[]uint64{2, 3, 4}, count(15, 0), count(15, 0), "false false: queries and writes still work, with less redundancy; "},
		{[]uint64{2, 3, 4}, count(15, 4), nil, "true false: some writes fail; 4 of 15 writes failed in the last 7s"},
		{[]uint64{2, 4}, nil, nil, "false false: the probe of group 3 has failed, so calls may fail; no call was counted"},
		{nil, nil, nil, "true true: all queries and writes fail, for all tenants; no call was counted; the probe of group 2 failed"},
		{nil, count(3, 3), count(2, 2), "true true: all queries and writes fail, for all tenants; 3 of 3 writes, 2 of 2 queries failed in"},
		{nil, count(9, 0), count(2, 0), "false false: no counted call has failed yet; while there is no response from group 2, all"},
		{nil, count(3, 3), count(2, 0), "true false: some writes fail; while there is no response from group 2, all"},
	} {
		s := surveyOf("b")
		s.Status.ServingGroups = c.serving
		own := &nodev1.CallFailures{RouterId: "r", Window: int64(6500 * time.Millisecond), Adds: c.adds, Queries: c.queries}
		s.Activity = &adminv1.GetActivityResponse{ // The router is that of a node, so it reports twice.
			CallFailures: own, Nodes: []*adminv1.NodeActivity{{Activity: &nodev1.ActivityResponse{CallFailures: own}}},
		}
		v := s.Verdict()
		if got := fmt.Sprintf("%v %v: %s; %s", v.AddsFail, v.QueriesFail, v.Effect, v.Measured); !strings.HasPrefix(got, c.want) {
			t.Errorf("\n got %s\nwant %s", got, c.want)
		}
	}
}

func TestProbeCorrectsTheDirectory(t *testing.T) {
	s := surveyOf("")
	s.State = &nodev1.ClusterStateResponse{Findings: []*nodev1.Finding{
		{Severity: critical, Code: "no-quorum", Subject: "group 2", Consequence: "all fail"},
		{Severity: critical, Code: "no-leader", Subject: "groups 3, 4", Consequence: "all fail"},
	}}
	s.Status.ServingGroups = []uint64{2, 3}
	if found := s.Findings(); found[0].Severity != warning || found[0].Consequence == "all fail" || found[1].Severity != critical {
		t.Errorf("got %v", found)
	}
}

func TestUnknownCauseShowsEvidence(t *testing.T) {
	s := surveyOf("")
	s.StateFailure = &Failure{Cause: "no leader"}
	s.Status.ServingGroups = nil
	for _, node := range s.Status.Nodes {
		node.Replicas = nil
	}
	s.Activity = &adminv1.GetActivityResponse{Nodes: []*adminv1.NodeActivity{{NodeId: "a", Activity: &nodev1.ActivityResponse{
		CpuPressure: 80, Uptime: int64(time.Hour), MemoryBytes: 1 << 30, MemoryLimitBytes: 2 << 30,
		Resources: []*nodev1.Resource{{Name: "inodes", Used: 990, Limit: 1000}, {Name: "files", Used: 9_500_000, Limit: 10_000_000}, {}},
	}}}}
	v := s.Verdict()
	want := []string{"node a: in use are 990 of 1000 inodes", "node a: threads wait for a CPU 80 % of the time"}
	if !v.Unexplained || !slices.Equal(v.Evidence, want) || strings.Contains(v.Cause+v.Remedy, "network") {
		t.Errorf("got %+v", v)
	}
	s.Status.Nodes[1].Disk = &nodev1.DiskReport{Health: nodev1.DiskReport_HEALTH_SLOW, Sync: int64(700 * time.Millisecond)}
	if v = s.Verdict(); !strings.Contains(v.Cause, "the disks of 1 node are slow") || !strings.Contains(v.Remedy, "-raft.rtt 400ms") {
		t.Errorf("got %+v", v)
	}
}

func TestVerdictOffersPartialQueries(t *testing.T) {
	for _, c := range []struct {
		down       string
		format     uint32
		on, offers bool
		effect     string
	}{
		{"b", clusterv1.TwelfthFormat, false, true, "all queries and writes fail"},
		{"b", clusterv1.EleventhFormat, false, false, "all queries and writes fail"},
		{"ab", clusterv1.TwelfthFormat, false, false, "all queries and writes fail"},
		{"bcd", clusterv1.TwelfthFormat, true, false, "all queries and writes fail"},
		{"c", clusterv1.TwelfthFormat, false, false, "other tenants and all writes are not affected"},
		{"b", clusterv1.TwelfthFormat, true, false, "100 % of the writes fail, and queries leave out"},
		{"bc", clusterv1.TwelfthFormat, true, false, "before the outage; the queries of about 50 % of the tenants fail"},
	} {
		s := surveyOf(c.down)
		s.Status.Map.Cluster = &clusterv1.Cluster{ActiveVersion: c.format, Settings: &clusterv1.Settings{PartialQueries: c.on}}
		v := s.Verdict()
		if strings.Contains(v.Remedy, "skerry settings set partial-queries=on") != c.offers || !strings.Contains(v.Effect, c.effect) {
			t.Errorf("%+v: %s; %s", c, v.Effect, v.Remedy)
		}
	}
}

func TestCompactionVerdict(t *testing.T) {
	for want, status := range map[string]*nodev1.CompactionStatusResponse{
		"good: compaction keeps up; ":                                  {},
		"warning: compaction is paused in group 3; see why":            {Paused: true, UnpolledFor: int64(time.Hour)},
		"warning: no compaction-worker has polled for 1h0m; start the": {UnpolledFor: int64(time.Hour), Polled: true},
		"warning: compaction is stalled":                               {Stalls: []*nodev1.Stall{{Duty: nodev1.Stall_DUTY_COMPACTION}}},
		"good: compaction is running, but some jobs":                   {Jobs: []*nodev1.JobInfo{{Failures: 1}}},
	} {
		v := CompactionVerdict(&adminv1.CompactionStatusResponse{Groups: []*adminv1.GroupCompaction{{GroupId: 3, Status: status}}})
		if got := fmt.Sprintf("%s: %s; %s", v.Level, v.Cause, v.Remedy); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestZoneMajority(t *testing.T) {
	for _, c := range []struct{ zones, leaving, want string }{
		{"xyz", "", ""}, {"xxx", "", ""}, {"xy", "", ""}, {"xxyz", "", ""}, {"xxyyz", "", ""}, {"xxyyzz", "5", ""},
		{"xxy", "", "each data group"}, {"xxyz", "3", "each data group"}, {"xxxyz", "", "the directory group"},
	} {
		var nodes []*clusterv1.Node
		for i, zone := range c.zones {
			nodes = append(nodes, &clusterv1.Node{NodeId: fmt.Sprint(i), Zone: string(zone)})
		}
		if got, _, _ := strings.Cut(ZoneMajority(nodes, nil, c.leaving), " has most"); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestHeadlineNamesTheCause(t *testing.T) {
	const object = "blocks/1/t/ID/block.bin"
	for want, findings := range map[string][]*nodev1.Finding{
		"Bucket: down.":                     {{Code: "objects-not-deleted"}, {Code: "bucket-owner-unknown"}, {Code: "bucket-failing", Subject: "bucket", Cause: "down"}},
		"Compaction: workers take jobs":     {{Code: "block-fails-compaction"}, {Code: "backup-folder"}, stallFinding(&nodev1.Stall{})},
		"Object " + object:                  {{Code: "object-resized", Subject: object}},
		`Cluster: tenant "a: (b)" is late.`: {{Subject: "cluster", Cause: `tenant "a: (b)" is late: ` + strings.Repeat("very ", 30)}},
	} {
		for _, f := range findings {
			f.Severity = warning
		}
		s := surveyOf("")
		s.State = &nodev1.ClusterStateResponse{Findings: findings}
		if got := Sentence(s.Verdict().Cause); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAddsStopped(t *testing.T) {
	for pause, want := range map[time.Duration]int{time.Minute: 0, 16 * time.Minute: 1, 7 * time.Hour: 0} {
		d := &diagnosis{}
		for _, since := range []time.Duration{pause, pause + time.Hour} {
			d.Nodes = append(d.Nodes, placement.NodeHealth{Alive: true, Report: &nodev1.NodeReport{Adds: 500, SinceAdd: int64(since)}})
		}
		if d.adds(); len(d.findings) != want {
			t.Errorf("after %s: %v", pause, d.findings)
		}
		d.findings = []*nodev1.Finding{stallFinding(&nodev1.Stall{})}
		if d.adds(); strings.Contains(fmt.Sprint(d.findings), "lost its access") != (pause < addsForgotten) {
			t.Errorf("after %s, with failing jobs: %v", pause, d.findings)
		}
	}
}
