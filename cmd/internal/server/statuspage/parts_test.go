package statuspage

import (
	"math"
	"net/http/httptest"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestOtherMachinesAreNotLocal(t *testing.T) {
	for peer, want := range map[string]bool{"127.0.0.1:1": true, "[::1]:1": true, "192.0.2.1:1": false, "": false} {
		for _, host := range []string{"localhost:9096", "[::1]:9096", "127.0.0.1"} {
			request := httptest.NewRequest("GET", "http://"+host, nil)
			request.RemoteAddr = peer
			if isLocal(request) != want {
				t.Errorf("from %q to %s: want local to be %t", peer, host, want)
			}
		}
	}
}

func TestFindings(t *testing.T) {
	found := &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_WARNING, Code: "code", Subject: `tenant "acme"`, Cause: "acme", Consequence: "acme",
		Command: "look: skerry compaction status; skerry dlq list -rejected, then wait",
	}
	want := []phrase{{"look: ", "skerry compaction status"}, {"; ", "skerry dlq list -rejected"}, {Words: ", then wait"}}
	if got := newFinding(found, true).Remedy; !reflect.DeepEqual(got, want) {
		t.Errorf("got %q", got)
	}
	if got := newFinding(found, false); !reflect.DeepEqual(got, finding{Severity: "warning", Code: "code"}) {
		t.Errorf("a stranger sees %q", got)
	}
}

func TestQuotedWordsSurviveTheShell(t *testing.T) {
	for _, word := range []string{"plain", `it's $(true) "so" \`, "line\nbreak\u202e", "שלום"} {
		printed, err := exec.Command("bash", "-c", "printf %s "+quoted(word)).Output()
		if err != nil || string(printed) != word {
			t.Errorf("%q became %q: %v", word, printed, err)
		}
	}
}

func TestHistory(t *testing.T) {
	var h history
	now := time.Now()
	look := func(process string, quick, slow uint64, cpuSeconds float64) {
		adds := make([]uint64, nodev1.LatencyBuckets)
		adds[nodev1.LatencyBucket(time.Millisecond)], adds[nodev1.LatencyBucket(time.Second)] = quick, slow
		now = now.Add(sampleInterval)
		h.add(now, []*adminv1.NodeActivity{
			{NodeId: "a", Activity: &nodev1.ActivityResponse{ProcessId: process, Adds: adds, CpuSeconds: cpuSeconds, Cpus: 4}}, {NodeId: "b", Error: "down"},
		})
	}
	look("first", 5000, 0, 100)
	look("first", 5980, 20, 110)
	samples, cpu := h.read()
	if s := samples[0]; len(samples) != 1 || s.adds != 100 || s.addLatency < 1000 || s.addLatency > 1000*math.Sqrt2 || s.queryLatency >= 0 || cpu["a"] != 0.25 {
		t.Fatalf("got %+v, %v", samples, cpu)
	}
	// A restart resets the counters. That must make a gap, and no spike.
	look("second", 10, 0, 1)
	look("third", 10, 0, 1)
	look("third", 20, 0, 1)
	samples, _ = h.read()
	c := newChart("", "", samples, now, func(s sample) float64 { return s.adds })
	if c.Latest != "1" || c.Top != "200" || strings.Count(c.Line, "M") != 2 {
		t.Errorf("got %+v", c)
	}
	for range 1000 {
		look("third", 20, 0, 1)
	}
	samples, _ = h.read()
	if len(samples) != int(historyLength/sampleInterval)+1 {
		t.Errorf("the history has %d samples", len(samples))
	}
}

func TestRibbonsShowTheHotGroup(t *testing.T) {
	const tenants, quarter = clusterv1.Keyspace_KEYSPACE_TENANT, 1 << 62
	m := &clusterv1.RangeMap{
		Cluster: &clusterv1.Cluster{ClusterId: "c", HashFunction: clusterv1.HashFunction_HASH_FUNCTION_XXH64, MapVersion: 1},
		Groups:  []*clusterv1.Group{{GroupId: 1}, {GroupId: 2}, {GroupId: 3}, {GroupId: 4}, {GroupId: 5}},
	}
	for i := range uint64(4) {
		m.Ranges = append(m.Ranges, &clusterv1.Range{RangeId: i + 1, Keyspace: tenants, Lo: i * quarter, Hi: (i + 1) * quarter, GroupId: i + 2, Epoch: 1})
	}
	m.Ranges = append(m.Ranges, &clusterv1.Range{RangeId: 5, Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, GroupId: 2, Epoch: 1})
	groups := groupsOf(&adminv1.StatusResponse{Map: m})
	ribbons := drawRibbons(m, []*adminv1.NodeActivity{{Activity: &nodev1.ActivityResponse{Load: []*nodev1.LoadSample{
		{Keyspace: tenants, First: 0, Last: math.MaxUint64, Load: &nodev1.Load{QuerySeconds: 0.4}},
		{Keyspace: tenants, First: 3 * quarter, Last: 3 * quarter, Load: &nodev1.Load{QuerySeconds: 0.6}},
	}}}}, groups)
	last := ribbons[0].Pieces[3]
	if last.X != 75 || last.Width != 25 || last.Group.Heat != heatHot || math.Abs(last.Group.Share-0.7) > 1e-9 || groups[0].Heat != heatCool {
		t.Errorf("got %+v of %+v", last, last.Group)
	}
	balance := judgeBalance(&frame{}, &nodev1.ClusterStateResponse{LeaderNodeId: "a"}, groups)
	capacity := judgeCapacity(&frame{}, []nodeView{{CPU: 0.9}, {CPU: 0.5}})
	if !strings.Contains(balance.Headline, "uneven") || !strings.Contains(balance.Reason, "group, 5, has 2.8 times") || capacity.Headline != "Add nodes" {
		t.Errorf("got %q and %q", balance, capacity)
	}
}
