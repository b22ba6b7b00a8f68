package clustertest

import (
	"context"
	"errors"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/demoload"
	"github.com/skerrydb/skerry/planner/placement"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// These patterns match the claims that are true while one node is away.
const (
	nodeIsDown = `^warning: 1 of \d nodes is (down|unreachable from this router)\. Queries and writes still work|` +
		`^warning: (Doctor found )?(node-silent|under-replicated)|^warning: Doctor found node-unreachable|` +
		`^warning: node-unreachable .*(is missing a replica|the node was alive)`
	// The router connects again after a pause, and the node's first report is still to come.
	nodeReturns = nodeIsDown + `|^warning: (1 of \d nodes is running, but unreachable|node-unreachable)|` +
		`^warning: (Node \S+: the node has not reported|Groups? [\d, ]+: \d of \d voters alive\.)`
)

// TestHealthyClusterRaisesNothing tests the invariant doubt-is-no-finding with real processes. The demo's load runs
// through routine operations, and the status page, the events and the alerts may claim only what has happened.
// At the end a node is killed, which all three must report.
func TestHealthyClusterRaisesNothing(t *testing.T) {
	path := binary(t)
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Skip("promtool is not installed")
	}
	// The arguments restore the defaults that other tests change. The generated blocks have no objects.
	c := startCluster(t, ClusterOptions{Spares: 3, Groups: 4, RTT: 50 * time.Millisecond, Args: []string{
		"-storage.filesystem.dir", t.TempDir(), "-object-check.interval", "0", "-metastore.index.cleanup-interval", "15m",
		"-metastore.compaction-job-lease-duration", "15s", "-metastore.compaction-max-failures", "3",
	}})
	founded, skerry := time.Now(), operator(t, path, c.RouterAddress)
	load, err := demoload.New([]string{c.RouterAddress})
	must(t, err)
	defer load.Close()
	must(t, load.AddHistory(t.Context()))
	defer keepRunning(t, load.AddAndQuery)()
	workers := []func(){startWorker(t, c), startWorker(t, c)}
	w := watch(t, c)

	w.step("the first minutes", "", func() {
		// A new leader of the directory reports no missing node or voter, rightly or wrongly.
		soon(t, "the directory's leader has settled", func() bool { return time.Since(founded) > placement.Defaults().Settle })
	})
	w.step("growth", "", func() {
		for _, n := range c.Nodes[3:5] {
			must(t, n.Start(), n.Process.AwaitReady(t.Context()))
		}
		insist(t, c, "rebalance start -wait")
		skerry("groups", 0, `(?s)( active .*){6}`)
	})
	w.step("a rollout of the workers", "", func() {
		for range 3 {
			for i, stop := range workers {
				before := polls(c)
				soon(t, "the workers poll, and have jobs", func() bool { return polls(c) != before && hasJobs(t, c) })
				stop()
				workers[i] = startWorker(t, c)
			}
		}
	})
	for _, n := range c.Nodes[:2] {
		w.step("a restart of the proxy of "+n.Name, nodeReturns, func() {
			const away = 80 * time.Millisecond
			stopped, start := time.Now(), c.Network.Stop(n.Name)
			time.Sleep(away)
			must(t, start())
			if time.Since(stopped) > away*3/2 { // A longer absence may rightly cost the node its leaders.
				w.strained(stopped, "the proxy starts slowly")
			}
		})
	}
	w.step("a replacement", "", func() {
		old, fresh := c.Nodes[0], c.Nodes[5]
		id, err := c.ID(t.Context(), old)
		must(t, err, fresh.Start(), fresh.Process.AwaitReady(t.Context()))
		insist(t, c, "decommission "+id+" -wait")
		must(t, old.Stop())
	})
	for _, n := range c.Nodes[1:] {
		w.begin("the stop of "+n.Name, nodeIsDown)
		must(t, n.Stop())
		w.awaitHeadline(nodeIsDown)
		w.step("the start of "+n.Name, nodeReturns, func() { must(t, n.Start(), n.Process.AwaitReady(t.Context())) })
	}
	w.step("the end", "", func() {
		soon(t, "the cluster is at rest", func() bool { return atRest(t, c) })
	})
	healthy := w.scrapeUntil("the metrics show no finding", showsNoFinding)
	w.judge()
	wantAlerts(t, healthy, w.excusedAlerts())

	// The first page after a real crash reports it.
	victim := c.Nodes[1]
	must(t, victim.Process.Kill())
	if headline, _, err := w.page(); err != nil || strings.HasPrefix(headline, "good") {
		t.Errorf("after a kill the headline is %q (%v)", headline, err)
	}
	w.awaitHeadline(nodeIsDown)
	wantAlerts(t, append(healthy, w.scrape()), ".*", "SkerryProcessDown")
	must(t, victim.Start())
	soon(t, "the history has the crash", func() bool {
		return slices.ContainsFunc(w.events(), func(e claim) bool { return strings.Contains(e.text, "crashed or was killed") })
	})
	wantNoCrashes(t, c)
}

// keepRunning runs a client until stop is called, or the test ends.
func keepRunning(t *testing.T, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); ctx.Err() == nil {
			t.Errorf("a client has ended: %v", err)
		}
	})
	t.Cleanup(running.Wait)
	return func() {
		cancel()
		running.Wait()
	}
}

// startWorker starts one of the demo's compaction-workers, with a new connection. Its stop is a clean one: a worker
// that abandons its jobs is rightly reported when their leases expire.
func startWorker(t *testing.T, c *Cluster) (stop func()) {
	load, err := demoload.New([]string{c.RouterAddress})
	must(t, err)
	ctx, giveUp := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		defer load.Close()
		defer giveUp()
		if err := load.Compact(ctx); err != nil && t.Context().Err() == nil {
			t.Errorf("a worker has ended: %v", err)
		}
	})
	t.Cleanup(running.Wait)
	return func() {
		load.Drain()
		defer time.AfterFunc(3*time.Minute, giveUp).Stop()
		running.Wait()
	}
}

// insist repeats a command, which is refused during an election, until it succeeds.
func insist(t *testing.T, c *Cluster, command string) {
	t.Helper()
	args := append(strings.Fields(command), "-wait-timeout", "5m", "-addr", c.RouterAddress)
	for attempt := 1; ; attempt++ {
		output, err := exec.CommandContext(t.Context(), c.Binary(), args...).CombinedOutput()
		if err == nil {
			return
		}
		t.Logf("skerry %s: %v: %s", command, err, output)
		if exit := new(exec.ExitError); !errors.As(err, &exit) || exit.ExitCode() != 1 || attempt == 60 {
			t.FailNow()
		}
		time.Sleep(time.Second)
	}
}

var pollCount = regexp.MustCompile(`\nskerry_server_calls_total{call="PollCompactionJobs",code="OK"} .*`)

func polls(c *Cluster) string {
	metrics, _ := get(c.Router, "/metrics")
	return pollCount.FindString(metrics)
}

func hasJobs(t *testing.T, c *Cluster) bool {
	response, _ := adminv1.NewAdminServiceClient(routerConn(t, c)).CompactionStatus(t.Context(), &adminv1.CompactionStatusRequest{Limit: 1})
	return slices.ContainsFunc(response.GetGroups(), func(g *adminv1.GroupCompaction) bool { return len(g.GetStatus().GetJobs()) > 0 })
}

func routerConn(t *testing.T, c *Cluster) *grpc.ClientConn {
	conn, err := c.dial(c.RouterAddress)
	must(t, err)
	return conn
}

// atRest reports whether all members have reported to the directory's leader, and no replica is being moved.
func atRest(t *testing.T, c *Cluster) bool {
	state, err := c.State(t.Context())
	if err == nil {
		_, err = nodesUp(state)
	}
	return err == nil && !slices.ContainsFunc(state.GetMap().GetGroups(), func(g *clusterv1.Group) bool {
		return len(g.Voters()) != len(g.GetReplicas())
	})
}
