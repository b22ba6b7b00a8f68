package clustertest

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// underLoad calls do while clients with Pyroscope's timeouts and retries use the cluster. No client call may fail, and no data may be
// lost.
func underLoad(t *testing.T, c *Cluster, do func(), routers ...string) {
	t.Helper()
	var writers []*writer
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	run := func(name string, addresses ...string) {
		for _, place := range places(t, c) {
			w := &writer{place: place, client: newPyroscope(t, c, addresses...), name: name}
			writers = append(writers, w)
			running.Go(func() { w.run(ctx, 10*time.Millisecond) })
		}
	}
	run("by the router", c.RouterAddress)
	everywhere := append(c.Public(), routers...)
	run("by all", everywhere...)
	var queries []error
	reader := newPyroscope(t, c, everywhere...)
	running.Go(func() {
		for i := 0; retry.Pause(ctx, 5*time.Millisecond); i++ {
			w := writers[i%len(writers)]
			w.mu.Lock()
			ids := w.acked[max(0, len(w.acked)-20):]
			w.mu.Unlock()
			if len(ids) == 0 {
				continue
			}
			blocks, err := reader.get(ctx, w.tenant, w.shard, ids)
			if err == nil && len(blocks) != len(ids) {
				err = fmt.Errorf("%d of %d acknowledged blocks are there", len(blocks), len(ids))
			}
			if err != nil && ctx.Err() == nil {
				queries = append(queries, err)
			}
		}
	})
	do()
	// Stop the clients, and wait for their calls in flight.
	cancel()
	running.Wait()
	for _, err := range queries {
		t.Errorf("query: %v", err)
	}
	var slowest time.Duration
	acked := 0
	for _, w := range writers {
		for _, err := range w.faults {
			t.Error(err)
		}
		w.wantAll(t)
		slowest = max(slowest, w.slowest)
		acked += len(w.acked)
	}
	t.Logf("%d blocks added, the slowest within %v", acked, slowest.Round(time.Millisecond))
	wantNoCrashes(t, c)
}

// again stops a node gracefully, and restarts it with the given binary.
func again(t *testing.T, c *Cluster, n *Node, binary string) {
	t.Helper()
	must(t, n.Stop())
	n.Process.Path = binary
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, n.Start(), n.Process.AwaitReady(ctx))
	// Wait until the directory sees the node again, so that the next node can be stopped safely.
	soon(t, "the directory to hear of "+n.Name, func() bool {
		state, err := c.State(t.Context())
		if err != nil {
			return false
		}
		_, err = nodesUp(state)
		return err == nil
	})
}

func TestRollingRestart(t *testing.T) {
	c := startCluster(t, ClusterOptions{})
	underLoad(t, c, func() {
		for _, n := range c.Nodes {
			again(t, c, n, n.Process.Path)
		}
	})
}

// Nodes of the last release are upgraded one at a time, rolled back, and upgraded again. Meanwhile routers of both releases serve
// clients, segments are compacted, and ranges move. No call may fail, and all data must be found exactly once.
func TestRollingUpgrade(t *testing.T) {
	today, old := binary(t), released(t, LastRelease())
	format := releases[len(releases)-1].format
	c := startCluster(t, ClusterOptions{Binary: old})
	router, address := startRouter(t, c, today, "-tenants.allow-delete")
	skerry := operator(t, today, address)
	// Old nodes refuse a deletion that has a field which they do not know.
	skerry("tenants delete gone -force -confirm gone", 0, "deleted gone")
	skerry("tenants delete shop -service gone -force -confirm shop/gone", 0, "deleted shop/gone")
	clients := startClients(t, append(c.Public(), address))
	jobs := func(more int) {
		t.Helper()
		enough := clients.Jobs.Check().Results + more
		soon(t, "more segments to be compacted", func() bool { return clients.Jobs.Check().Results >= enough })
	}
	underLoad(t, c, func() {
		for _, n := range c.Nodes {
			jobs(5)
			again(t, c, n, today)
			moveRanges(t, today, c.RouterAddress, 1)
		}
		for _, binary := range []string{old, today} {
			for _, n := range c.Nodes {
				again(t, c, n, binary)
			}
			jobs(5)
		}
		if got := formatOf(t, c); got != format {
			t.Fatalf("before the upgrade was finalized, format %d is active, want %d", got, format)
		}
		must(t, c.Router.Terminate(stopTimeout))
		c.Router.Path = today
		must(t, c.Router.Start())
		if output, err := finalize(t, today, address); err != nil || formatOf(t, c) != clusterv1.MaxFormat {
			t.Fatalf("format %d is active after the upgrade, want %d: %v: %s", formatOf(t, c), clusterv1.MaxFormat, err, output)
		}
		moveRanges(t, today, address, movesEach)
	}, address)
	skerry("groups create -fill -wait -wait-timeout 3m", 0, "done")
	jobs(20)
	if format == clusterv1.MaxFormat { // no format was activated, so a node can still go back to the old release
		again(t, c, c.Nodes[0], old)
		jobs(5)
	}
	skerry("check replicas", 0, "agree")
	clients.judge(t)
	must(t, router.Kill())
	if format == clusterv1.MaxFormat {
		must(t, c.Nodes[0].Stop())
	} else {
		wantRefused(t, c.Nodes[0], old, tooOldForTheData)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c.Nodes[0].Process.Path = today
	must(t, c.Nodes[0].Start(), c.Nodes[0].Process.AwaitReady(ctx), c.AwaitConverged(ctx, time.Minute), c.CheckStores(ctx))
}

// finalize runs skerry upgrade finalize, and returns its output.
func finalize(t *testing.T, binary, address string, more ...string) (string, error) {
	t.Helper()
	args := append([]string{"upgrade", "finalize", "-wait", "-addr", address}, more...)
	output, err := exec.CommandContext(t.Context(), binary, args...).CombinedOutput()
	return string(output), err
}

// formatOf returns the cluster's active data format.
func formatOf(t *testing.T, c *Cluster) uint32 {
	t.Helper()
	state, err := c.State(t.Context())
	must(t, err)
	return state.GetMap().GetCluster().FormatOrFirst()
}

// startRouter starts an extra router with the given binary.
func startRouter(t *testing.T, c *Cluster, binary string, flags ...string) (*Process, string) {
	t.Helper()
	prefix, host := addresses()
	router, address := c.NewRouter("other-router", netip.AddrFrom4([4]byte{prefix[0], prefix[1], prefix[2], byte(host)}))
	router.Path, router.Args = binary, append(router.Args, flags...)
	t.Cleanup(func() { must(t, router.Kill()) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, router.Start(), router.AwaitReady(ctx))
	return router, address
}

const tooOldForTheData = "run the release that wrote it, or a newer one"

// wantRefused checks that a node exits when it is restarted with a binary, and that the error names the fix.
func wantRefused(t *testing.T, n *Node, binary, fix string) {
	t.Helper()
	must(t, n.Stop())
	n.Process.Path = binary
	must(t, n.Start())
	select {
	case <-n.Process.Exited():
	case <-time.After(time.Minute):
		t.Fatal("the node runs")
	}
	if log := n.Process.Tail(10); n.Process.End() == nil || !strings.Contains(log, fix) {
		t.Errorf("it ended with %v:\n%s", n.Process.End(), log)
	}
}
