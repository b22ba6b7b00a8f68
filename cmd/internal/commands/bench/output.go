package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/retry"
)

// benchProgress prints the progress of measurements: every second on a terminal, and less often otherwise. It is safe for concurrent
// use, because several targets can be measured at once.
type benchProgress struct {
	std   cli.Streams
	quiet bool

	mu    sync.Mutex
	shown time.Time
}

func newBenchProgress(std cli.Streams, f *benchFlags) *benchProgress {
	return &benchProgress{std: std, quiet: f.format.Value == client.FormatJSON, shown: time.Now()}
}

func (p *benchProgress) of(name string) func(pace.Progress) {
	return func(now pace.Progress) { p.line(benchLine(name, now)) }
}

func (p *benchProgress) line(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.std.Terminal:
		fmt.Fprint(p.std.Err, output.ClearLine+text)
	case !p.quiet && time.Since(p.shown) >= output.ImportLineInterval:
		p.shown = time.Now()
		fmt.Fprintln(p.std.Err, text)
	}
}

func (p *benchProgress) clear() {
	if p.std.Terminal {
		fmt.Fprint(p.std.Err, output.ClearLine)
	}
}

// benchSteps prints the start of each step and its progress. For a step that reports no progress, it prints the elapsed time. It is
// safe for concurrent use.
type benchSteps struct {
	*benchProgress
	prefix string

	naming sync.Mutex
	name   string
	since  time.Time
	// heard is the time of the last progress report.
	heard time.Time
}

// steps returns a benchSteps that prints until stop is called.
func (p *benchProgress) steps(prefix string) (s *benchSteps, stop func()) {
	s = &benchSteps{benchProgress: p, prefix: prefix}
	ctx, cancel := context.WithCancel(context.Background())
	var saying sync.WaitGroup
	saying.Go(func() {
		for retry.Pause(ctx, time.Second) {
			s.still()
		}
	})
	return s, func() {
		cancel()
		saying.Wait()
		p.clear()
	}
}

func (s *benchSteps) step(name string) {
	s.naming.Lock()
	defer s.naming.Unlock()
	s.name, s.since, s.heard = s.prefix+name, time.Now(), time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clear()
	if !s.quiet {
		fmt.Fprintln(s.std.Err, "bench: "+s.name)
	}
}

func (s *benchSteps) progress(now pace.Progress) {
	s.naming.Lock()
	s.heard = time.Now()
	name := s.name
	s.naming.Unlock()
	s.of(name)(now)
}

// still prints the elapsed time of a step that has reported no progress for two seconds.
func (s *benchSteps) still() {
	s.naming.Lock()
	name, since, silent := s.name, s.since, time.Since(s.heard)
	s.naming.Unlock()
	if name != "" && silent >= 2*time.Second {
		s.line(name + ": for " + time.Since(since).Round(time.Second).String())
	}
}

func benchLine(name string, now pace.Progress) string {
	line := fmt.Sprintf("%s: %s", name, output.Thousands(now.Answered))
	if now.Calls > 0 {
		line += fmt.Sprintf(" of %s (%d%%)", output.Thousands(now.Calls), 100*now.Answered/now.Calls)
	}
	line += fmt.Sprintf(", %s/s, %s, %s failed", output.Thousands(uint64(now.RecentRate)), now.Elapsed.Round(time.Second), output.Thousands(now.Failed))
	if now.Unsent > 0 {
		line += fmt.Sprintf(", %s not sent", output.Thousands(now.Unsent))
	}
	if now.Wrong > 0 {
		line += fmt.Sprintf(", %s WRONG", output.Thousands(now.Wrong))
	}
	return line
}

func milliseconds(d *pace.Distribution, share float64) string {
	if d.Count == 0 || share < 1 && !d.Tells(share) {
		return "-"
	}
	if micros := d.At(share); micros >= 999_500 {
		return fmt.Sprintf("%.2f s", float64(micros)/1e6)
	}
	return fmt.Sprintf("%.3g ms", float64(d.At(share))/1000)
}

// benchDetails lists the details that are printed first, in this order. The others follow, sorted by name.
var benchDetails = []string{"jobs", "sources", "results", "working_ms", "stop_ms", "start_ms"}

func detailNames(details map[string]uint64) []string {
	rank := func(name string) int {
		if at := slices.Index(benchDetails, name); at >= 0 {
			return at
		}
		return len(benchDetails)
	}
	return slices.SortedFunc(maps.Keys(details), func(a, b string) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b)) })
}

func benchDetail(name string, n uint64) string {
	if what, bytes := strings.CutSuffix(name, "_bytes"); bytes {
		return output.Size(n) + " " + strings.ReplaceAll(what, "_", " ")
	}
	return output.Thousands(n) + " " + strings.ReplaceAll(name, "_", " ")
}

func writeBench(w io.Writer, f *result.File) error {
	if len(f.Loads) > 0 {
		return writeLoads(w, f)
	}
	if len(f.Scaling) > 0 {
		return errors.Join(writeScaling(w, f.Scaling), writeFailures(w, f.Runs))
	}
	columns := []any{"SCENARIO", "TARGET", "CALLERS", "BLOCKS", "ANSWERED", "FAILED", "WRONG", "RATE", "ITEMS", "SIZE", "P50", "P99", "P99.9", "MAX"}
	if slices.ContainsFunc(f.Runs, result.Run.HasCPU) {
		columns = append(columns, "CPU")
	}
	runs := output.NewGrid(columns...)
	for i := range f.Runs {
		r := &f.Runs[i]
		callers := fmt.Sprint(r.Callers)
		if r.Rate > 0 {
			callers = fmt.Sprintf("%g/s", r.Rate)
		}
		failed := output.Thousands(r.Failed)
		if r.Unsent > 0 {
			failed += fmt.Sprintf(" + %s unsent", output.Thousands(r.Unsent))
		}
		size := "-"
		if r.BytesPerAnswer > 0 {
			size = output.Size(uint64(r.BytesPerAnswer))
		}
		cpu := "-"
		if r.HasCPU() {
			cpu = benchNumber(1000*r.CPUSecondsPerAnswer) + " ms"
		}
		cells := []any{
			r.Scenario, r.Target, callers, output.Thousands(r.Blocks), output.Thousands(r.Answered), failed,
			output.Thousands(r.Wrong), fmt.Sprintf("%.1f/s", r.Throughput),
			fmt.Sprintf("%.1f", r.ItemsPerAnswer), size, milliseconds(&r.Latency, 0.5), milliseconds(&r.Latency, 0.99),
			milliseconds(&r.Latency, 0.999), milliseconds(&r.Latency, 1), cpu,
		}
		runs.Row(cells[:len(columns)]...)
	}
	if err := errors.Join(runs.Write(w), writeFailures(w, f.Runs), writeEffects(w, f.Effects)); err != nil || len(f.Steps) == 0 {
		return err
	}
	steps := output.NewGrid("STEP", "TARGET", "BLOCKS", "SECONDS", "MEMORY", "PEAK", "DISK", "CPU", "DETAILS")
	for _, s := range f.Steps {
		var details []string
		for _, name := range detailNames(s.Details) {
			details = append(details, benchDetail(name, s.Details[name]))
		}
		steps.Row(s.Name, s.Target, output.Thousands(s.Blocks), fmt.Sprintf("%.2f", s.Seconds),
			output.Size(uint64(s.MemoryBytes)), output.Size(uint64(s.PeakMemoryBytes)),
			output.Size(uint64(s.DiskBytes)), fmt.Sprintf("%.2f s", s.CPUSeconds), strings.Join(details, ", "))
	}
	return errors.Join(writeBelow(w, steps), writeRounds(w, f.Rounds), writeZones(w, f))
}

// writeBelow prints an empty line and then a table. It prints nothing if the table has no rows.
func writeBelow(w io.Writer, table *output.Grid) error {
	if len(table.Rows) == 0 {
		return nil
	}
	if _, err := fmt.Fprintln(w); err != nil {
		return err
	}
	return table.Write(w)
}

// writeRounds prints a summary of the steps that were repeated.
func writeRounds(w io.Writer, rounds []result.Rounds) error {
	table := output.NewGrid("ROUNDS OF", "TARGET", "ROUNDS", "LEAST", "MEDIAN", "MOST")
	for _, r := range rounds {
		table.Row(r.Step, r.Target, fmt.Sprint(r.Count), benchDetail(r.Detail, r.Least), benchDetail(r.Detail, r.Median), benchDetail(r.Detail, r.Most))
	}
	return writeBelow(w, table)
}

// writeFailures prints the number and the duration of failed calls, by gRPC code.
func writeFailures(w io.Writer, runs []result.Run) error {
	table := output.NewGrid("FAILED", "TARGET", "CODE", "CALLS", "P50", "P99", "MAX")
	for i := range runs {
		for _, code := range slices.Sorted(maps.Keys(runs[i].ErrorLatency)) {
			took := runs[i].ErrorLatency[code]
			table.Row(runs[i].Scenario, runs[i].Target, code, output.Thousands(took.Count), milliseconds(&took, 0.5), milliseconds(&took, 0.99), milliseconds(&took, 1))
		}
	}
	return writeBelow(w, table)
}

// writeEffects prints how the background load affected other calls.
func writeEffects(w io.Writer, effects []result.Effect) error {
	table := output.NewGrid("EFFECT ON", "BESIDE", "TARGET", "METRIC", "ALONE", "MIXED", "RATIO")
	for _, e := range effects {
		ratio := fmt.Sprintf("%.2f", e.Ratio)
		if e.Low > 0 {
			ratio += fmt.Sprintf(" [%.2f, %.2f]", e.Low, e.High)
		}
		table.Row(strings.TrimPrefix(e.Scenario, "mixed "), e.Beside, e.Target, e.Metric+", "+e.Unit, benchNumber(e.Alone), benchNumber(e.Mixed), ratio)
	}
	return writeBelow(w, table)
}

func benchNumber(v float64) string {
	if v >= 100 {
		return output.Thousands(uint64(math.Round(v)))
	}
	return fmt.Sprintf("%.3g", v)
}
