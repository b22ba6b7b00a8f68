package sim

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
)

var (
	seeds = flag.Uint64("seeds", 400, "number of simulations")
	seed  = flag.Uint64("seed", 0, "run this one only")
)

// Every run checks all invariants, so the tests share the seeds instead of repeating each other's runs.
// TestDueWorkIsWhatAPollWouldDo has the first seedsEach, TestFleetMeetsEverything the next, and TestFleet the rest.
const seedsEach = 100

func options(seed uint64) Options {
	return Options{Seed: seed, Steps: 200, Config: Config(), Poll: schedule.Poll}
}

// TestFleet runs the planner through many random sequences of failures.
func TestFleet(t *testing.T) {
	slowtest.Skip(t)
	if *seed != 0 {
		if err := Run(options(*seed)); err != nil {
			t.Fatal(err)
		}
		return
	}
	if *seeds <= 2*seedsEach {
		t.Skipf("other tests run the first %d seeds", 2*seedsEach)
	}
	const parts = 4
	for part := range uint64(parts) {
		t.Run(fmt.Sprint(part), func(t *testing.T) {
			t.Parallel()
			for s := 2*seedsEach + part; s < *seeds; s += parts {
				if err := Run(options(s + 1)); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// TestFleetRepeats checks that the same seed always gives the same run.
func TestFleetRepeats(t *testing.T) {
	history := func() string {
		var all strings.Builder
		o := options(7)
		o.Poll = func(view schedule.View, config schedule.Config, now planner.Time, requests ...schedule.Request) (schedule.Decision, error) {
			d, err := schedule.Poll(view, config, now, requests...)
			fmt.Fprintf(&all, "%v %v %v %v %v %v\n", d.Now, d.Reports, d.Renew, d.Assign, d.Create, d.Stopped)
			return d, err
		}
		if err := Run(o); err != nil {
			t.Fatal(err)
		}
		return all.String()
	}
	if first, second := history(), history(); first != second {
		t.Error("the same seed gave two histories")
	}
}

// TestFleetMeetsEverything checks the simulation's coverage: every kind of decision and rejection must occur, and every
// rule must act. With -v it prints how often.
func TestFleetMeetsEverything(t *testing.T) {
	slowtest.Skip(t)
	met := map[planner.Code]int{}
	stale, rules := 0, map[string]int{}
	for s := range uint64(seedsEach) {
		o := options(seedsEach + s + 1)
		o.Poll = func(view schedule.View, config schedule.Config, now planner.Time, requests ...schedule.Request) (schedule.Decision, error) {
			d, err := schedule.Poll(view, config, now, requests...)
			met[d.Stopped.Code]++
			for _, report := range d.Reports {
				met[report.Reason.Code]++
			}
			for _, grant := range d.Assign {
				met[grant.Reason.Code]++
			}
			for _, up := range d.GiveUp {
				met[up.Reason.Code]++
			}
			for _, job := range d.Create {
				met[job.Reason.Code]++
			}
			return d, err
		}
		f := newFleet(o)
		for range o.Steps {
			late := len(f.late)
			before := f.tables.revisions
			if err := f.step(); err != nil {
				t.Fatal(err)
			}
			if len(f.late) < late && f.tables.revisions == before {
				stale++
			}
		}
		if err := f.recover(); err != nil {
			t.Fatal(err)
		}
		for rule, n := range f.witness.met {
			rules[rule] += n
		}
	}
	for _, rule := range []string{
		"divided at a tenant's deletion, in segments", "divided at a service's deletion, in segments",
		"divided at a service's deletion, in blocks",
		"regrouped: it spans a tenant's deletion, in segments", "regrouped: it spans a service's deletion, in segments",
		"regrouped: it spans a service's deletion, in blocks", "regrouped: a source is gone",
		"result refused: a source has expired", "result refused: it has a tombstone", "result accepted: its tenant is deleted",
		"a larger job of segments", "a larger job of blocks",
		"a job ends at the bound on bytes", "a job ends at the bound on memory",
		"a job ends at the bound on a service's memory", "a job ends at the bound on a tenant's samples",
		"a turn passes a lower level: assigned", "a turn passes a lower level: created",
	} {
		if t.Logf("%5d %s", rules[rule], rule); rules[rule] == 0 {
			t.Errorf("never met: %s", rule)
		}
	}
	for _, code := range []planner.Code{
		planner.BatchFull, planner.BatchAged, planner.SpanClosed, planner.ReturnedDue, planner.CleanupDue, planner.NothingDue,
		planner.OutboxFull, planner.CapacityUsed, planner.JobQueueFull, planner.AssignedNew, planner.AssignedAgain, planner.Renewed,
		planner.Completed, planner.CompletedEmpty, planner.CompletedBefore, planner.UnknownJob, planner.StaleToken, planner.NotLeased,
		planner.BadResult, planner.GivenUp, planner.Evicted,
	} {
		if met[code] == 0 {
			t.Errorf("never met: %v", planner.Reason{Code: code})
		}
	}
	if stale == 0 {
		t.Error("never met: a stale decision")
	}
}
