package scenario_test

import (
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

var deployment = generate.Settings{Seed: 3, Shape: generate.Sparse, Days: 1.5, Tenants: 3, Shards: 2}.
	WithDefaults(time.Date(2026, 11, 20, 0, 0, 0, 0, time.UTC))

// Each bug is found by the kinds of query that it affects, and by no other kind. The last minutes are compacted first.
func TestFrontendFindsWrongResponses(t *testing.T) {
	slowtest.Skip(t)
	blockKinds := []string{scenario.FrontendWeek, scenario.FrontendService, scenario.FrontendIndex, scenario.FrontendPage}
	for b, want := range map[bug][]string{
		none: nil, unpruned: nil, twice: blockKinds, stray: blockKinds, other: blockKinds, lastTwice: blockKinds, forget: blockKinds, keep: blockKinds,
		noLabels: {scenario.FrontendLabels, scenario.FrontendPage}, oldest: {scenario.FrontendTenant, scenario.FrontendPage},
	} {
		session, _ := loaded(t, b, deployment)
		_, done, err := session.Compact(t.Context(), scenario.CompactOptions{Slots: 4}, pace.Options{Callers: 1})
		if err != nil || done.Jobs == 0 {
			t.Fatalf("%q: compacted %+v: %v", b, done, err)
		}
		cpu := 0.0
		runs, err := session.Frontend(t.Context(), scenario.FrontendOptions{
			Kinds: scenario.FrontendKinds(), Queries: 40, Pace: pace.Options{Callers: 2}, CPU: func() float64 { cpu += 80; return cpu },
		})
		if err != nil || len(runs) != len(scenario.FrontendKinds()) {
			t.Fatalf("%q: %d runs: %v", b, len(runs), err)
		}
		for _, r := range runs {
			kind, past := strings.CutPrefix(r.Scenario, "past-")
			kind, old := strings.CutPrefix(kind, "old-")
			ofCompaction := b == forget || b == keep // These bugs leave the past alone.
			affected := slices.Contains(want, kind) && !(past && ofCompaction)
			// Compaction changes which indexes share a block with a service, so with a hint their sum is only bounded.
			hinted := !old && (kind == scenario.FrontendService || kind == scenario.FrontendWeek)
			mayPass := hinted && ofCompaction
			if r.Failed > 0 || r.Wrong > 0 && !affected || r.Wrong == 0 && affected && !mayPass {
				t.Errorf("%q, %s: %d calls failed, and %d of %d responses are called wrong: %v", b, r.Scenario, r.Failed, r.Wrong, r.Answered, r.WrongExamples)
			}
			if r.CPUSecondsPerAnswer != 80/float64(r.Answered) {
				t.Errorf("%q, %s: 80 s of CPU time for %d responses are reported as %g s each", b, r.Scenario, r.Answered, r.CPUSecondsPerAnswer)
			}
		}
	}
}

// While adds and workers run, a response must have every segment that was acknowledged before the call.
func TestFrontendChecksLiveData(t *testing.T) {
	for b, wrong := range map[bug]bool{none: false, frozen: true} {
		session, _ := loaded(t, b, deployment)
		// The new segments do not have data of every page, so each page is loaded once more after enough adds.
		const pages = 4 // A page counts as five queries.
		visits := 0
		stop := func() bool {
			if session.Added() > deployment.Blocks+20 {
				visits++
			}
			return visits > pages
		}
		runs, err := session.Frontend(t.Context(), scenario.FrontendOptions{
			Kinds: []string{scenario.FrontendPage}, Queries: 5 * pages, AddRate: 500,
			Pace: pace.Options{Callers: 1, Duration: time.Minute, Stop: stop},
		})
		if err != nil || len(runs) != 3 {
			t.Fatalf("%q: %d runs: %v", b, len(runs), err)
		}
		if r := runs[0]; r.Scenario != "live page-load" || r.Failed > 0 || r.Wrong > 0 != wrong ||
			wrong && !strings.Contains(r.WrongExamples[0], "the recent datasets total") {
			t.Errorf("%q, %s: %d calls failed, and %d of %d responses are called wrong: %v", b, r.Scenario, r.Failed, r.Wrong, r.Answered, r.WrongExamples)
		}
	}
}

// A server that takes all adds and answers all queries, but does not compact, has not kept up.
func TestOfferNoticesABacklog(t *testing.T) {
	slowtest.Skip(t)
	for rate, want := range map[float64]string{1: "", 50: "the backlog of level 0 grows"} { // One a second fills no job.
		synctest.Test(t, func(t *testing.T) {
			session, _ := loaded(t, stalled, deployment)
			load, runs, err := session.Offer(t.Context(), scenario.FrontendOptions{
				AddRate: rate, Pace: pace.Options{Callers: 1, Rate: 1, Duration: 9 * time.Second},
			})
			if err != nil || load.Missed != want || runs[0].Answered != uint64(9*rate) {
				t.Errorf("%g a second: %+v, %v", rate, load, err)
			}
		})
	}
}

// The workers stay away during an outage. A server that does not compact never clears the backlog.
func TestOfferWithAnOutage(t *testing.T) {
	slowtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		session, _ := loaded(t, stalled, deployment)
		start := time.Now()
		load, runs, err := session.Offer(t.Context(), scenario.FrontendOptions{
			AddRate: 20, Outage: 30 * time.Second, Pace: pace.Options{Callers: 1, Duration: 40 * time.Second},
			CPU: func() float64 { return time.Since(start).Seconds() },
		})
		if err != nil || load.Verdict() != "the backlog outlasted the load" || load.ResultRate != 0 {
			t.Fatalf("%+v, %v", load, err)
		}
		if polled := runs[1].Seconds; math.Abs(polled-10) > 1 {
			t.Errorf("the workers polled for %g s, want 10", polled)
		}
		if math.Abs(20*load.SegmentCPUSeconds-1) > 0.1 {
			t.Errorf("a segment took %g s, want a twentieth", load.SegmentCPUSeconds)
		}
	})
}
