package simcluster

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/harness/simnet"
)

// Together these seeds run every operation.
const fixedSeeds = "10,144,356,15802,15804,15806,15808"

var (
	length     = flag.Duration("sim", 15*time.Minute, "cluster time in which each run starts operations and faults")
	seeds      = flag.String("sim.seeds", fixedSeeds, "seeds and ranges of seeds, such as 7,20-29")
	realDelays = flag.Bool("sim.real", false, "keep the product's delays of compaction and deletion")
	only       = flag.String("sim.only", "", "operations to use, such as move,pause; by default the seed chooses")
	newest     = flag.Bool("sim.newest", false, "use only workers of Pyroscope's newest release; by default the seed chooses")
	keep       = flag.Bool("sim.keep", false, "also keep the files of runs that pass")
)

func split(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

func TestSimulation(t *testing.T) {
	if testing.Short() {
		simulate(t, Options{Seed: 2, Length: 5 * time.Minute})
		return
	}
	var total Coverage
	for _, span := range split(*seeds) {
		ends := strings.Split(span, "-")
		first, firstErr := strconv.ParseUint(ends[0], 10, 64)
		last, lastErr := strconv.ParseUint(ends[len(ends)-1], 10, 64)
		if firstErr != nil || lastErr != nil || first > last {
			t.Fatalf("-sim.seeds: %q is neither a seed nor a range such as 20-29", span)
		}
		for seed := first; seed <= last; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				options := Options{Seed: seed, Length: *length, RealDelays: *realDelays, Only: split(*only), Newest: *newest}
				total.Add(simulate(t, options))
			})
		}
	}
	if t.Failed() { // The table would push the violation out of a short excerpt of the output.
		return
	}
	t.Logf("the runs covered %s\n%s", total, total.Table())
	rarest := min(total.Deleted, total.Partitions, total.Merges, total.LongQueues, total.LargeJobs)
	if *seeds == fixedSeeds && *only == "" && (len(total.Operations) < len(kinds) || rarest == 0) {
		t.Error("the fixed seeds must run every operation and a large job, merge blocks, page a queue, and have objects and partitions deleted")
	}
}

// simulate returns the coverage of one run, and ends the test if the run fails.
func simulate(t *testing.T, options Options) (covered Coverage) {
	plan, err := NewPlan(options)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", fmt.Sprintf("simcluster-%d-", options.Seed))
	if err != nil {
		t.Fatal(err)
	}
	go watchClock(t.Context(), filepath.Join(dir, "history.log"))
	simnet.Test(t, func(t *testing.T) {
		if covered, err = Run(t.Context(), plan, dir); err != nil {
			t.Fatalf("%vThe plan, the history and the servers' log are in %s.", err, dir)
		}
	})
	t.Log(covered)
	if covered.Queries == 0 || covered.Jobs == 0 || len(covered.Operations) == 0 || options.Length > retentionCycle && covered.Partitions <= tenantCount-steadyTenants {
		t.Fatalf("the run did too little to show anything: see %s", dir)
	}
	if *keep {
		t.Logf("The files are in %s.", dir)
	} else if err := os.RemoveAll(dir); err != nil {
		t.Error(err)
	}
	return covered
}

// watchClock ends the process with all stacks if the history does not grow for a minute of real time. Simulated time stands still
// while a goroutine loops without a pause, or waits for a mutex whose holder sleeps.
func watchClock(ctx context.Context, history string) {
	for sleep(ctx, 10*time.Second) {
		if info, err := os.Stat(history); err == nil && time.Since(info.ModTime()) > time.Minute {
			debug.SetTraceback("all")
			panic("simulated time stands still after the last line of " + history)
		}
	}
}
