package soak

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
)

var (
	length   = flag.Duration("soak", 0, "how long the cluster is used; 0 for not at all")
	interval = flag.Duration("soak.interval", 15*time.Second, "time between two samples")
	rate     = flag.Float64("soak.rate", 24, "segments added in a second; with fewer the Raft logs grow for more than an hour until their oldest entries go")
	keep     = flag.String("soak.dir", "", "folder for samples, logs and data, which stay; empty for one that goes")
	binary   = flag.String("soak.binary", "", "command to run; empty builds it")
)

// samplesLeast is the minimum number of samples for a meaningful trend.
const samplesLeast = 20

func TestSoak(t *testing.T) {
	if *length == 0 {
		t.Skip("takes hours; see -soak")
	}
	dir := *keep
	if dir == "" {
		dir = t.TempDir()
	}
	objects := filepath.Join(dir, "objects")
	must(t, os.MkdirAll(objects, 0o755))
	c := found(t, dir, objects)
	clients, err := newClients(c.Public(), objects)
	must(t, err)
	defer clients.close()
	using, stop := context.WithCancel(t.Context())
	defer stop()
	var running sync.WaitGroup
	running.Go(func() { clients.run(using, *rate) })

	s := newSampler(t, c, dir)
	begun := time.Now()
	for next := begun; time.Since(begun) < *length; next = next.Add(*interval) {
		time.Sleep(time.Until(next)) // sample on a fixed schedule
		s.sample(t, time.Since(begun))
	}
	stop()
	running.Wait()

	for _, fault := range clients.faults() {
		t.Error(fault)
	}
	crashes, err := c.Crashes()
	must(t, err)
	for _, crash := range crashes {
		t.Error(crash)
	}
	t.Logf("calls: %v", clients.outcomes())
	s.wantWork(t)
	table, grown := s.judge()
	t.Log("\n" + table)
	for _, fault := range grown {
		t.Error(fault)
	}
}

// found creates the cluster, with a retention period of one hour for some of the tenants.
func found(t *testing.T, dir, objects string) *clustertest.Cluster {
	t.Helper()
	path := *binary
	if path == "" {
		var err error
		path, err = clustertest.Build(t.Context(), t.TempDir())
		must(t, err)
	}
	overrides := filepath.Join(dir, "overrides.yaml")
	var text strings.Builder
	text.WriteString("overrides:\n")
	for i := range tenants {
		fmt.Fprintf(&text, "  %s: {retention_period: 1h}\n", tenantOf(brief, i))
	}
	must(t, os.WriteFile(overrides, []byte(text.String()), 0o644))
	c, err := clustertest.NewCluster(clustertest.ClusterOptions{
		Dir: dir, Binary: path, Groups: 4, RTT: 50 * time.Millisecond, Args: []string{
			"-storage.filesystem.dir", objects, "-runtime-config.file", overrides, "-retention-period", "0",
			"-metastore.index.cleanup-interval", "1m", "-metastore.index.cleanup-grace-period", "0s", "-metastore.compaction-job-lease-duration", "15s",
		},
	})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, c.Found(ctx))
	return c
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}
