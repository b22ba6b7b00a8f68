package drill

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	"github.com/skerrydb/skerry/bench/internal/clustertest/nemesis"
	"github.com/skerrydb/skerry/bench/internal/clustertest/workload"
)

var (
	prometheus = flag.String("drill.prometheus", "", "Prometheus' binary; empty skips the drill")
	speed      = flag.Int("drill.speed", 30, "what the times in the rules are divided by")
	keep       = flag.String("drill.dir", "", "folder for logs and Prometheus' series, which stay; empty for one that goes")
)

// The states that the first panel of the overview dashboard can show.
const well, degraded, broken = "well", "degraded", "broken"

// Extra ports on the first node's IP address.
const (
	prometheusPort = 21000 + iota
	extraPublicPort
	extraHTTPPort
	extraNodePort
	extraRaftPort
)

// drill is a cluster with clients, and a Prometheus.
type drill struct {
	*clustertest.Cluster
	t                       *testing.T
	dir, binary, prometheus string
	stopClients             func()
}

func TestAlerts(t *testing.T) {
	if *prometheus == "" {
		t.Skip("needs -drill.prometheus")
	}
	binary, err := clustertest.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			d := start(t, binary, f)
			d.await("the overview to say that all is well", func() bool {
				return d.verdict() == well && len(d.query(`count(count_over_time(skerry_ready[1h]) > 3) == 4`)) > 0
			})
			mend := f.strike(d)
			want, struck := strings.Fields(f.fires), time.Now()
			d.await("the alerts to fire", func() bool {
				fired := d.fired()
				others := time.Since(struck) > scaled(longestWait+7*time.Minute) // true once any unexpected alert has had time to fire
				return others && !slices.ContainsFunc(want, func(name string) bool { return !slices.Contains(fired, name) })
			})
			d.await("the overview to say "+f.verdict, func() bool { return d.verdict() == f.verdict })
			d.checkPanels(f.verdict == well)
			if mend != nil {
				mend()
				d.await("all alerts to end", func() bool { return len(d.query(`ALERTS{alertstate="firing"}`)) == 0 && d.verdict() == well })
			}
			if got := d.fired(); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
				t.Errorf("%v fired, want %v", got, want)
			}
			if log, err := os.ReadFile(filepath.Join(d.dir, "prometheus.log")); err != nil ||
				strings.Contains(string(log), "rule failed") || strings.Contains(string(log), "template failed") {
				t.Errorf("Prometheus: %v\n%s", err, log)
			}
		})
	}
}

func start(t *testing.T, binary string, f fault) *drill {
	d := &drill{t: t, dir: filepath.Join(cmp.Or(*keep, t.TempDir()), filepath.Base(t.Name())), binary: binary, stopClients: func() {}}
	d.must(os.MkdirAll(filepath.Join(d.dir, "bucket"), 0o755))
	options := clustertest.ClusterOptions{Dir: d.dir, Binary: binary, RTT: 50 * time.Millisecond, Args: append([]string{
		"-object-check.interval", "0", // The drill's segments have no objects.
		"-storage.filesystem.dir", filepath.Join(d.dir, "bucket"), "-metastore.index.dlq-recovery-check-interval", "1s",
		"-metastore.index.cleanup-interval", scaled(15 * time.Minute).String(), "-metastore.compaction-job-lease-duration", "5s",
		"-runtime-config.file", d.write("overrides.yaml", "overrides: {}"), "-runtime-config.reload-period", "1s",
		"-disk.low-bytes", fmt.Sprint(nemesis.LowBytes), "-disk.full-bytes", fmt.Sprint(nemesis.FullBytes),
	}, strings.Fields(f.args)...), DiskBytes: 512 << 20} // nodes get their own disks, because a shared disk could trigger disk space alerts
	var err error
	if d.Cluster, err = clustertest.NewCluster(options); errors.Is(err, clustertest.ErrNoDisk) {
		t.Skip(err)
	}
	d.must(err)
	t.Cleanup(func() { d.must(d.Close()) })
	d.must(d.Found(t.Context()))
	d.clients(f.clients)
	d.startPrometheus()
	return d
}

// clients stops the current workload, and starts a new one against the router.
func (d *drill) clients(options workload.Options) {
	d.stopClients()
	options.Routers, options.Pace, options.ReadPace, options.Timeout = []string{d.RouterAddress}, 200*time.Millisecond, time.Second, 2*time.Second
	options.Workers = cmp.Or(options.Workers, 4)
	w, err := workload.New(options)
	d.must(err)
	d.stopClients = d.background(func(ctx context.Context) { w.Run(ctx); w.Close() })
}

// background runs a function in a goroutine, until the returned function is called or the test ends.
func (d *drill) background(do func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var running sync.WaitGroup
	running.Go(func() { do(ctx) })
	stop = func() { cancel(); running.Wait() }
	d.t.Cleanup(stop)
	return stop
}

// again calls a function repeatedly in the background, at the given interval.
func (d *drill) again(each time.Duration, do func(round int)) (stop func()) {
	return d.background(func(ctx context.Context) {
		for round := 0; ctx.Err() == nil; round++ {
			do(round)
			select {
			case <-ctx.Done():
			case <-time.After(each):
			}
		}
	})
}

func (d *drill) await(what string, done func() bool) {
	d.t.Helper()
	deadline := time.Now().Add(2*time.Minute + scaled(40*time.Minute))
	for tick := time.Tick(500 * time.Millisecond); !done(); <-tick {
		if time.Now().After(deadline) {
			doctor, _ := d.command("doctor").CombinedOutput()
			d.t.Fatalf("waited in vain for %s; %v fired, the overview says %s\n%v\n%s", what, d.fired(), d.verdict(), d.query("ALERTS"), doctor)
		}
	}
}

func (d *drill) must(errs ...error) {
	d.t.Helper()
	if err := errors.Join(errs...); err != nil {
		d.t.Fatal(err)
	}
}

// write replaces a file atomically, and returns its path.
func (d *drill) write(name, content string) string {
	path, scratch := filepath.Join(d.dir, name), filepath.Join(d.dir, "scratch")
	d.must(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(scratch, []byte(content), 0o600), os.Rename(scratch, path))
	return path
}

func (d *drill) address(port int) string { return fmt.Sprintf("%s:%d", d.Nodes[0].IP, port) }

// run starts a process, and kills it when the test ends.
func (d *drill) run(p *clustertest.Process) *clustertest.Process {
	p.LogPath = filepath.Join(d.dir, p.Name+".log")
	d.must(p.Start())
	d.t.Cleanup(func() { d.must(p.Kill()) })
	return p
}

func (d *drill) command(line string) *exec.Cmd {
	return exec.CommandContext(d.t.Context(), d.binary, append(strings.Fields(line), "-addr", d.RouterAddress)...)
}

// skerry returns a function that runs a skerry command line.
func (d *drill) skerry(line string) func() {
	return func() {
		if output, err := d.command(line).CombinedOutput(); err != nil {
			d.t.Fatalf("skerry %s: %v\n%s", line, err, output)
		}
	}
}
