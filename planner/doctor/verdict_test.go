package doctor

import (
	"fmt"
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
	s := Survey{Status: &adminv1.StatusResponse{Map: m}, Compaction: &adminv1.CompactionStatusResponse{}}
	for i, id := range []string{"a", "b", "c", "d"} {
		group := uint64(i + 1)
		m.Nodes, m.Groups = append(m.Nodes, &clusterv1.Node{NodeId: id, ApiAddress: id + ":1"}), append(m.Groups, &clusterv1.Group{GroupId: group})
		node := &adminv1.NodeStatus{NodeId: id, Replicas: []*nodev1.GroupReplica{{GroupId: group, ReplicaId: 1, LeaderReplicaId: 1}}}
		if strings.Contains(down, id) {
			node.Replicas, node.Error = nil, "refused"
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
		"directory": {"a", failing(0), "warning: 1 of 4 nodes is down; queries and adds still work, but nothing is repaired or changed [a at a:1] []"},
		"streams":   {"bc", failing(0, "p"), "critical: 2 of 4 nodes are down; all queries and adds fail, for all tenants [b at b:1 c at c:1] []"},
		"tenants": {"c", failing(0, byHalf[0], byHalf[1]), "critical: 1 of 4 nodes is down; the queries of about 50 % of the tenants fail; " +
			"other tenants and all adds are not affected [c at c:1] [" + byHalf[0] + "]"},
		"full outbox": {"c", func(s *Survey) {
			full := &nodev1.TransferStatusResponse{Full: &nodev1.FullOutboxes{Streams: []uint32{1}}}
			s.Transfers = &adminv1.TransferStatusResponse{Groups: []*adminv1.GroupTransfers{{GroupId: 2, Status: full}}}
		}, "critical: 1 of 4 nodes is down; the queries of about 50 % of the tenants fail; " +
			"adds still work, but compaction has stopped for all tenants of the streams with a full outbox [c at c:1] []"},
		"only calls fail": {"", failing(time.Minute), "warning: cluster: calls have been failing for 1m00s; the last error was: no; some queries or adds fail [] []"},
		"an old warning": {"", func(s *Survey) {
			failing(time.Minute)(s)
			s.Compaction.Groups = []*adminv1.GroupCompaction{{Status: &nodev1.CompactionStatusResponse{Paused: true}}}
		}, "warning: cluster: calls have been failing for 1m00s; the last error was: no; some queries or adds fail [] []"},
		"directory and calls": {"a", failing(time.Minute), "warning: 1 of 4 nodes is down; some queries or adds have failed in the last seconds [a at a:1] []"},
		"an election":         {"", func(s *Survey) { s.Status.Nodes[1].Replicas = nil }, "unknown: not all groups respond; their calls may fail [] []"},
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

func TestVerdictOffersPartialQueries(t *testing.T) {
	for _, c := range []struct {
		down       string
		format     uint32
		on, offers bool
		effect     string
	}{
		{"b", clusterv1.TwelfthFormat, false, true, "all queries and adds fail"},
		{"b", clusterv1.EleventhFormat, false, false, "all queries and adds fail"},
		{"ab", clusterv1.TwelfthFormat, false, false, "all queries and adds fail"},
		{"bcd", clusterv1.TwelfthFormat, true, false, "all queries and adds fail"},
		{"c", clusterv1.TwelfthFormat, false, false, "other tenants and all adds are not affected"},
		{"b", clusterv1.TwelfthFormat, true, false, "100 % of the adds fail, and queries leave out"},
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
		"good: compaction keeps up; ":                     {},
		"warning: compaction is paused; unless a mirror,": {Paused: true},
		"warning: compaction is stalled":                  {Stalls: []*nodev1.Stall{{Duty: nodev1.Stall_DUTY_COMPACTION}}},
		"good: compaction is running, but some jobs":      {Jobs: []*nodev1.JobInfo{{Failures: 1}}},
	} {
		v := CompactionVerdict(&adminv1.CompactionStatusResponse{Groups: []*adminv1.GroupCompaction{{Status: status}}})
		if got := fmt.Sprintf("%s: %s; %s", v.Level, v.Cause, v.Remedy); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestZoneMajority(t *testing.T) {
	for _, c := range []struct{ zones, leaving, want string }{
		{"xyz", "", ""}, {"xxx", "", ""}, {"xy", "", ""}, {"xxyz", "", ""}, {"xxyyz", "", ""}, {"xxyyzz", "5", ""},
		{"xxy", "", "each data group"}, {"xxyz", "3", "each data group"}, {"xxxyz", "", "the directory"},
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
		"Object " + object:                  {{Code: "object-absent", Subject: object}},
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
	}
}
