// Command figures repeats the measurements of the project's README. It starts the servers, runs skerry bench against
// them, and saves a transcript of each step. It never builds or downloads a server. See ../../README.md.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skerrydb/skerry/bench/result"
)

const help = `Usage: go run ./bench/internal/figures -skerry FILE [-pyroscope FILE] [-earlier FILE] -dir DIR [flags] STEP

Steps:
  compare      load -blocks blocks, unless -dir has them, and compare memory, disk, CPU time, queries and restarts
  throughput   find the highest throughput, on the data that the step compare has left in -dir
  scale        compare nine nodes of Skerry with three; needs root for the CPU quotas
  chart        draw cost.svg from the transcripts of compare in -results; needs no other flag

Flags:
`

// publishedResults is the directory of the committed transcripts.
const publishedResults = "bench/results"

var steps = map[string]func(*session, context.Context) error{
	"compare":    (*session).compare,
	"throughput": (*session).throughput,
	"scale":      (*session).scale,
}

// session holds the flags and the output of one step.
type session struct {
	skerry, earlier, pyroscope string
	dir, results, host         string
	days, cpuPerNode           float64
	skerryRate, pyroscopeRate  float64
	blocks, queries, rates     int
	rounds, restarts, releases int
	duration                   time.Duration

	step string
	// command is the command line, with placeholders for local paths.
	command string
	// out receives the transcript, and progress what does not belong in it.
	out, progress io.Writer
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "figures:", err)
		os.Exit(1)
	}
}

func (s *session) parse(args []string) error {
	set := flag.NewFlagSet("figures", flag.ContinueOnError)
	set.SetOutput(s.progress)
	set.Usage = func() {
		fmt.Fprint(s.progress, help)
		set.PrintDefaults()
	}
	set.StringVar(&s.skerry, "skerry", "", "the `FILE` of Skerry's binary")
	set.StringVar(&s.pyroscope, "pyroscope", "", "the `FILE` of Pyroscope's binary; without it, only Skerry is measured")
	set.StringVar(&s.earlier, "earlier", "", "the `FILE` of an earlier Skerry to measure too")
	set.StringVar(&s.dir, "dir", "", "`DIR` for the servers' data and logs, on the disk to measure; it is not removed")
	set.StringVar(&s.results, "results", publishedResults, "`DIR` for the transcript")
	set.StringVar(&s.host, "host", "127.0.0.1", "loopback `IP` of single servers, which use the ports 24090 to 24101")
	set.Float64Var(&s.days, "days", 28, "days of history to load")
	set.IntVar(&s.blocks, "blocks", 1_000_000, "blocks to load in 28 days, of which each tenant has about 5,000")
	set.IntVar(&s.releases, "releases", 0, "changes of each service's labels in a day of the loaded blocks")
	set.IntVar(&s.queries, "queries", 1000, "queries of each kind in each round")
	set.IntVar(&s.rounds, "rounds", 5, "rounds of queries")
	set.IntVar(&s.restarts, "restarts", 3, "restarts of each server")
	set.Float64Var(&s.skerryRate, "skerry-rate", 691, "segments per second at which Skerry's search starts")
	set.Float64Var(&s.pyroscopeRate, "pyroscope-rate", 333, "segments per second at which Pyroscope's search starts")
	set.IntVar(&s.rates, "rates", 10, "maximum number of rates in a search")
	set.DurationVar(&s.duration, "duration", 6*time.Minute, "time at each rate of a search")
	set.Float64Var(&s.cpuPerNode, "cpu-per-node", 0.19, "CPU quota of each node in the step scale")
	if err := set.Parse(args); err != nil {
		return err
	}
	s.step = set.Arg(0)
	switch {
	case set.NArg() == 1 && s.step == chartStep:
		return nil
	case set.NArg() != 1 || steps[s.step] == nil:
		return errors.New("want one step after the flags: compare, throughput, scale or chart")
	case s.skerry == "" || s.dir == "":
		return errors.New("-skerry and -dir are required")
	case min(s.blocks, s.queries, s.rounds, s.restarts, s.rates) < 1:
		return errors.New("-blocks, -queries, -rounds, -restarts and -rates must be at least 1")
	case !net.ParseIP(s.host).IsLoopback():
		return fmt.Errorf("-host is %q: want a loopback IP address", s.host)
	}
	s.command = "go run ./bench/internal/figures"
	set.Visit(func(f *flag.Flag) {
		value := f.Value.String()
		if kind, _ := flag.UnquoteUsage(f); kind == "FILE" || kind == "DIR" {
			value = kind
		}
		s.command += " -" + f.Name + " " + value
	})
	s.command += " " + s.step
	return nil
}

// run runs one step, and saves its transcript if the step succeeds. It changes the working directory to -dir, so that
// all commands in the transcript have relative paths.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	var transcript bytes.Buffer
	s := &session{out: io.MultiWriter(&transcript, stdout), progress: stderr}
	if err := s.parse(args); err != nil {
		return err
	}
	if s.step == chartStep {
		return saveChart(s.results)
	}
	published := filepath.Clean(s.results) == publishedResults
	for _, path := range []*string{&s.skerry, &s.earlier, &s.pyroscope, &s.results} {
		if *path == "" {
			continue
		}
		*path, err = filepath.Abs(*path)
		if err != nil {
			return err
		}
	}
	if err := s.printHeader(ctx); err != nil {
		return err
	}
	if published && strings.Contains(transcript.String(), "revision unknown") {
		return errors.New("-skerry does not record its commit: build it with -buildvcs=true, or set -results")
	}
	if err := errors.Join(os.MkdirAll(s.results, 0o755), os.MkdirAll(s.dir, 0o755), os.Chdir(s.dir)); err != nil {
		return err
	}
	if err := steps[s.step](s, ctx); err != nil {
		return err
	}
	name := s.step
	if name == "compare" {
		name += "-" + s.workload()
	}
	return os.WriteFile(filepath.Join(s.results, name+".txt"), transcript.Bytes(), 0o644)
}

func (s *session) printHeader(ctx context.Context) error {
	m := result.ThisMachine()
	fmt.Fprintf(s.out, "command: %s\ndate:    %s\n", s.command, time.Now().UTC().Format(time.RFC3339))
	fmt.Fprintf(s.out, "machine: %s, %d CPUs, %.1f GiB, %s/%s, load average %.2f\n",
		m.CPU, m.CPUs, float64(m.MemoryBytes)/(1<<30), m.OS, m.Arch, m.Load)
	version, err := versionOf(ctx, s.skerry)
	fmt.Fprintf(s.out, "client:  %s\n", version)
	return err
}

// versionOf asks Skerry or Pyroscope for its version.
func versionOf(ctx context.Context, program string) (string, error) {
	output, err := exec.CommandContext(ctx, program, "-version").Output()
	if err != nil {
		return "", fmt.Errorf("read the version of %s: %w", program, err)
	}
	version, _, _ := strings.Cut(string(output), "\n")
	return version, nil
}

// bench runs a subcommand of skerry bench, and returns the results that it has written to the file out.
// The arguments are separated by spaces.
func (s *session) bench(ctx context.Context, out, format string, values ...any) (*result.File, error) {
	args := slices.Concat([]string{"bench"}, strings.Fields(fmt.Sprintf(format, values...)), []string{"-out", out})
	fmt.Fprintf(s.out, "\n$ skerry %s\n", strings.Join(args, " "))
	command := exec.CommandContext(ctx, s.skerry, args...)
	command.Stdout = s.out
	command.Stderr = s.progress
	// An interrupt lets bench scale remove its nodes and control groups.
	command.Cancel = func() error { return command.Process.Signal(os.Interrupt) }
	if err := command.Run(); err != nil {
		return nil, fmt.Errorf("skerry bench %s: %w", args[1], err)
	}
	return result.Read(out)
}
