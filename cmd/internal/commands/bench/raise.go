package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/internal/cgroup"
)

// This file has the search for the highest load: bench frontend -raise. Each repetition is one rate.
// With -outage, all repetitions have the same rate.

const (
	raiseMin, raiseMax = 1.05, 10
	// A target's search ends after raiseMisses rates in a row that it has missed, because one miss may be noise.
	raiseMisses = 2
	// In less than raiseDurationMin, a backlog cannot be told from the time that jobs take anyway.
	raiseDurationMin = 5 * time.Second
	workersMax       = 10_000
	jobTimeMax       = 10 * time.Minute
)

func (f *benchFrontend) offers() bool { return f.raise != 0 || f.hasFlag("outage") }

// checkRaise validates the flags, and sets the defaults of a search.
func (f *benchFrontend) checkRaise() error {
	f.duration = cmp.Or(f.duration, time.Minute+2*f.outage)
	f.writeRate = cmp.Or(f.writeRate, 100)
	if !f.hasFlag("callers") {
		f.callers = 16
	}
	searches := f.raise != 0
	f.inTurn = searches
	if searches {
		f.rate = cmp.Or(f.rate, 2)
	}
	if searches && !f.hasFlag("repeat") {
		f.repeat = 1000
	}
	switch {
	case searches && !(f.raise >= raiseMin && f.raise <= raiseMax):
		return flags.Usagef("-raise is %g: want a factor of %g to %d", f.raise, raiseMin, raiseMax)
	case searches && f.hasFlag("outage"):
		return flags.Usagef("give -raise or -outage, not both")
	case f.outage < 0 || f.outage >= f.duration:
		return flags.Usagef("-outage is %s: want at least 0s, and less than -duration", f.outage)
	case f.duration < raiseDurationMin:
		return flags.Usagef("-duration is %s: with -raise or -outage, want at least %s", f.duration, raiseDurationMin)
	case f.surge != 0 && !(f.surge > f.writeRate && f.surge <= frontendWriteRateMax):
		return flags.Usagef("-surge is %g: want more than -write-rate, and at most %d", f.surge, frontendWriteRateMax)
	case f.surge != 0 && f.hasFlag("raise"):
		return flags.Usagef("give -surge or -raise, not both")
	case f.surge != 0 && f.outage == 0:
		return flags.Usagef("-surge needs its length: give -outage, such as -outage 2m")
	case f.jobTime < 0 || f.jobTime > jobTimeMax:
		return flags.Usagef("-job-time is %s: want 0s to %s", f.jobTime, jobTimeMax)
	case f.workers < 0 || f.workers > workersMax:
		return flags.Usagef("-workers is %d: want 0 to %d", f.workers, workersMax)
	case f.cpus != 0 && !(f.cpus >= cgroup.MinCPUs):
		return flags.Usagef("-cpu-per-node is %g: want at least %g", f.cpus, cgroup.MinCPUs)
	case f.cpus != 0 && !f.hasFlag("pid") && !f.hasFlag("start"):
		return flags.Usagef("-cpu-per-node needs the processes of -pid or -start")
	case f.hasFlag("kind"), f.hasFlag("queries"):
		return flags.Usagef("-raise and -outage send only page loads, at the rate of -rate: leave out -kind and -queries")
	}
	return nil
}

// offer measures a target at the next rate, unless its search has ended.
func (f *benchFrontend) offer(ctx context.Context, m *benchMeasured) error {
	rate := math.Round(f.writeRate * math.Pow(max(1, f.raise), float64(m.repetition)))
	m.mu.Lock()
	highest, misses := m.file.HighestLoad(m.target.Name)
	m.mu.Unlock()
	if f.raise != 0 && misses >= raiseMisses || rate > frontendWriteRateMax {
		return nil
	}
	workerConns, hangUp, err := m.dialTarget()
	if err != nil {
		return err
	}
	defer hangUp()
	o := scenario.FrontendOptions{
		Repetition: m.repetition, Pace: m.paced(m.progress), AddRate: rate, Outage: f.outage, CPU: m.pids.cpu(m.target.Name),
		Workers: f.workers, JobTime: f.jobTime, WorkerConns: workerConns,
		Limit: func() (func() error, error) { return m.pids.limit(m.target.Name, f.cpus) },
	}
	if f.surge > 0 {
		o.SurgeRate = f.surge
		o.Surge = f.outage
		o.Outage = 0
	}
	load, runs, err := m.session.Offer(ctx, o)
	if err != nil && f.raise != 0 && highest > 0 && ctx.Err() == nil { // A target that breaks down must not end the search of the others.
		load.Missed = output.OneLine(err.Error())
	} else if err != nil {
		return fmt.Errorf("%s at %g segments per second: %w", m.target.Name, rate, err)
	}
	load.Target = m.target.Name
	m.mu.Lock()
	defer m.mu.Unlock()
	m.file.Loads = append(m.file.Loads, load)
	for _, run := range runs {
		run.Target = m.target.Name
		run.Scenario += fmt.Sprintf(" at %g segments/s", rate)
		m.file.Runs = append(m.file.Runs, run)
	}
	return nil
}

func writeLoads(w io.Writer, f *result.File) error {
	rates := output.NewGrid("SEGMENTS/S", "RESULTS/S", "TARGET", "ADD P50, MAX", "PAGE P50", "JOBS BY LEVEL", "BEHIND",
		"CPU/SEGMENT", "CPUS", "CLIENT", "RESULT")
	for _, l := range f.Loads {
		rates.Row(benchNumber(l.Rate), benchNumber(l.ResultRate), l.Target,
			benchNumber(l.AddP50)+", "+benchNumber(l.AddMax)+" ms", benchNumber(l.PageP50)+" ms",
			fmt.Sprintf("%d, %d, %d", l.Levels[0].Jobs, l.Levels[1].Jobs, l.Levels[2].Jobs),
			fmt.Sprintf("%.1f, %.1f, %.1f s", l.Levels[0].Lag[2], l.Levels[1].Lag[2], l.Levels[2].Lag[2]),
			fmt.Sprintf("%.2f ms", 1000*l.SegmentCPUSeconds), fmt.Sprintf("%.2f", l.TargetCPUs), fmt.Sprintf("%.2f", l.ClientCPUs), l.Verdict())
	}
	if !slices.ContainsFunc(f.Command, func(arg string) bool { return strings.HasPrefix(arg, "-raise=") }) {
		return errors.Join(rates.Write(w), writeFailures(w, f.Runs))
	}
	highest := output.NewGrid("TARGET", "HIGHEST LOAD", "RATIO")
	first, _ := f.HighestLoad(f.Targets[0].Name)
	for _, target := range f.Targets {
		rate, misses := f.HighestLoad(target.Name)
		text := benchNumber(rate) + " segments/s"
		if rate == 0 {
			text = "none: start with a lower -write-rate"
		} else if misses == 0 {
			text = "at least " + text
		}
		ratio := "-"
		if min(first, rate) > 0 {
			ratio = fmt.Sprintf("%.2f", rate/first)
		}
		highest.Row(target.Name, text, ratio)
	}
	return errors.Join(rates.Write(w), writeFailures(w, f.Runs), writeBelow(w, highest))
}
