package local

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/proto/blockobject"
)

// These benchmarks measure situations that skerry bench cannot create through the public API. They use the same local clusters.

func must(b *testing.B, errs ...error) {
	b.Helper()
	for _, err := range errs {
		if err != nil {
			b.Fatal(err)
		}
	}
}

// threeNodes builds the command, starts a cluster, and waits until its leaders are spread.
func threeNodes(b *testing.B, o Options) *Cluster {
	b.Helper()
	binary := filepath.Join(b.TempDir(), "skerry")
	build := exec.CommandContext(b.Context(), "go", "build", "-o", binary, "github.com/skerrydb/skerry/cmd/skerry")
	build.Stderr = os.Stderr
	must(b, build.Run())
	o.Executable, o.Dir, o.Nodes = binary, b.TempDir(), 3
	c, err := New(o)
	must(b, err)
	b.Cleanup(func() { must(b, c.Close()) })
	must(b, c.Start(b.Context()))
	_, err = c.awaitCalm(b.Context())
	must(b, err)
	return c
}

// BenchmarkIdle measures the resource usage of each node in an idle cluster. An iteration is one second.
func BenchmarkIdle(b *testing.B) {
	const settle = 20 * time.Second // exclude the work that follows startup
	for _, groups := range []int{1, 64} {
		b.Run(fmt.Sprintf("groups=%d", groups), func(b *testing.B) {
			c := threeNodes(b, Options{Groups: groups})
			time.Sleep(settle)
			before, err := c.Usage()
			must(b, err)
			waits := threadWaits(b, c)
			for b.Loop() {
				time.Sleep(time.Second)
			}
			waits = threadWaits(b, c) - waits
			after, err := c.Usage()
			must(b, err)
			nodes := float64(len(c.nodes))
			b.ReportMetric(100*(after.CPU-before.CPU)/b.Elapsed().Seconds()/nodes, "%CPU/node")
			b.ReportMetric(float64(after.Memory)/(1<<20)/nodes, "MiB/node")
			b.ReportMetric(waits/b.Elapsed().Seconds()/nodes, "waits/s/node")
		})
	}
}

var voluntarySwitches = regexp.MustCompile(`(?m)^voluntary_ctxt_switches:\s+(\d+)`)

// threadWaits counts how often the threads of all nodes have gone to sleep.
func threadWaits(b *testing.B, c *Cluster) (total float64) {
	b.Helper()
	for _, pid := range c.PIDs() {
		paths, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
		must(b, err)
		for _, path := range paths {
			status, _ := os.ReadFile(path) // the thread may have ended
			if match := voluntarySwitches.FindSubmatch(status); match != nil {
				n, err := strconv.ParseFloat(string(match[1]), 64)
				must(b, err)
				total += n
			}
		}
	}
	return total
}

// BenchmarkDeadLetterBacklog measures how fast 16 groups recover a backlog from a local directory. An iteration is one dead letter, so
// set their number with -benchtime 100000x. Old dead letters cost more, because their objects must be checked too.
func BenchmarkDeadLetterBacklog(b *testing.B) {
	const groups = 16
	for _, age := range []string{"new", "old"} {
		b.Run(age, func(b *testing.B) {
			c := threeNodes(b, Options{Groups: groups, StreamGroups: groups, Args: []string{"-metastore.index.dlq-recovery-check-interval", "24h"}})
			dlq := func(command string) { must(b, c.command(b.Context(), "dlq", command, "-addr", c.nodes[0].public)) }
			dlq("take-over")
			writeLetters(b, filepath.Join(c.options.Dir, "objects"), age == "old")
			b.ResetTimer()
			dlq("retry")
			deadline := time.Now().Add(time.Minute + time.Duration(b.N)*20*time.Millisecond)
			for counted(b, c, "pyroscope_metastore_dlq_recovery_attempts_total", `status="success"`) < float64(b.N) {
				if time.Now().After(deadline) {
					b.Fatal("not all dead letters were recovered")
				}
				time.Sleep(50 * time.Millisecond)
			}
			b.StopTimer()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "letters/s")

			const sweep = 2 * time.Second // a fixed wait, because the end of a sweep is not observable if it finds no dead letters
			time.Sleep(sweep)
			lists := counted(b, c, "skerry_dlq_list_calls_total", "")
			dlq("retry")
			time.Sleep(sweep)
			b.ReportMetric(counted(b, c, "skerry_dlq_list_calls_total", "")-lists, "lists/empty-sweep")
		})
	}
}

// writeLetters leaves b.N segments in the bucket, as writers do when the metastore does not respond.
func writeLetters(b *testing.B, bucket string, old bool) {
	b.Helper()
	write := func(name string, content []byte) {
		name = filepath.Join(bucket, filepath.FromSlash(name))
		must(b, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name+".new", content, 0o644), os.Rename(name+".new", name))
	}
	// The generator dates its first b.N blocks over the past week, and all further blocks from the current time on.
	now, count := time.Now(), uint64(b.N)
	blocks, err := generate.New(generate.Settings{Blocks: count, End: now.UnixMilli()}.WithDefaults(now))
	must(b, err)
	first := count
	if old {
		first = 0
	}
	for n := range count {
		block := blocks.Block(first + n)
		content, err := block.MarshalVT()
		must(b, err)
		location := blockobject.Of("", block.GetShard(), 0, ulid.MustParse(block.GetId()))
		if old {
			write(location.Name(), nil)
		}
		location.Kind = blockobject.DeadLetter
		write(location.Name(), content)
	}
}

// counted returns the sum of a counter over all nodes, for the series that have the given label.
func counted(b *testing.B, c *Cluster, name, label string) (total float64) {
	b.Helper()
	for _, n := range c.nodes {
		response, err := http.Get("http://" + n.web + "/metrics")
		must(b, err)
		text, err := io.ReadAll(response.Body)
		must(b, err, response.Body.Close())
		for line := range strings.Lines(string(text)) {
			if strings.HasPrefix(line, name) && strings.Contains(line, label) {
				fields := strings.Fields(line)
				value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
				must(b, err)
				total += value
			}
		}
	}
	return total
}
