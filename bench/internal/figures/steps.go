package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/usage"
)

const (
	mebibyte = 1 << 20
	// rateFactor is the ratio of neighbouring rates in the search for the highest throughput.
	rateFactor = 1.2
	warmUp     = 30 * time.Second
)

// report prints one of the figures that a step exists for. The prefix makes these lines easy to find.
func (s *session) report(format string, values ...any) {
	fmt.Fprintf(s.out, "\n=> "+format+"\n", values...)
}

func (s *session) million(ctx context.Context) error {
	return s.index(ctx, s.tenants, s.servers(s.step)...)
}

func (s *session) tenMillion(ctx context.Context) error {
	return s.index(ctx, 10*s.tenants, s.newSkerry("skerry", s.skerry, s.step))
}

// index loads and queries each server, and then restarts them alternately. No server ever stops cleanly.
func (s *session) index(ctx context.Context, tenants int, servers ...*server) error {
	if err := os.Mkdir(s.step, 0o755); err != nil {
		return fmt.Errorf("the servers must start empty, so use a new -dir: %w", err)
	}
	// With a fixed end, the servers get the same blocks even if the date changes in between.
	end := time.Now().UTC().Truncate(24 * time.Hour).Format(time.RFC3339)
	workload := fmt.Sprintf("-shape sparse -tenants %d -days %g -end %s", tenants, s.days, end)
	for _, srv := range servers {
		_, err := s.with(ctx, srv, func(target string) error { return s.loadAndQuery(ctx, srv, target, workload) })
		if err != nil {
			return err
		}
	}
	seconds := make([][]float64, len(servers))
	for range s.pairs {
		for i, srv := range servers {
			ready, err := s.with(ctx, srv, func(target string) error {
				return s.query(ctx, srv, target, "-kind first-100")
			})
			if err != nil {
				return err
			}
			seconds[i] = append(seconds[i], ready.Seconds())
		}
	}
	for i, srv := range servers {
		s.report("%s: ready after kill -9 in %.2f s, the median of %.2f, without its fixed wait of %s",
			srv.Name, median(seconds[i]), seconds[i], srv.fixedWait)
	}
	return nil
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func (s *session) loadAndQuery(ctx context.Context, srv *server, target, workload string) error {
	loaded, err := s.bench(ctx, srv.contents, "load %s %s -callers 256", target, workload)
	if err != nil {
		return err
	}
	if err := s.reportUsage(srv, fmt.Sprintf("after loading %d blocks", loaded.Targets[0].Added)); err != nil {
		return err
	}
	if err := s.query(ctx, srv, target, fmt.Sprint("-queries ", s.queries)); err != nil {
		return err
	}
	return s.reportUsage(srv, "after the queries")
}

// query returns an error if a response is wrong, as it would be after a restart that has dropped blocks.
func (s *session) query(ctx context.Context, srv *server, target, flags string) error {
	out := fmt.Sprintf("%s-queries-%d.json", srv.dir, srv.Lives())
	_, err := s.bench(ctx, out, "frontend %s -data %s %s", target, srv.contents, flags)
	return err
}

func (s *session) reportUsage(srv *server, when string) error {
	used, err := usage.Measure(srv.PID(), srv.dir)
	if err != nil {
		return err
	}
	s.report("%s %s: disk %.1f MiB, memory %.0f MiB, or %.0f MiB without mapped files",
		srv.Name, when, used.Disk/mebibyte, used.Memory/mebibyte, used.Anonymous/mebibyte)
	return nil
}

func (s *session) throughput(ctx context.Context) error {
	servers := s.servers("million")
	for _, srv := range servers {
		if _, err := os.Stat(srv.contents); err != nil {
			return fmt.Errorf("run the step million first, with the same -dir: %w", err)
		}
	}
	for _, srv := range servers {
		_, err := s.with(ctx, srv, func(target string) error { return s.highestRate(ctx, srv, target) })
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *session) highestRate(ctx context.Context, srv *server, target string) error {
	sustains := func(rate float64, duration time.Duration) (bool, error) {
		file, err := s.bench(ctx, srv.contents, "frontend %s -data %s -write-rate %.0f -rate 2 -outage 0s -duration %s",
			target, srv.contents, rate, duration)
		if err != nil {
			return false, err
		}
		return file.Loads[0].Missed == "", nil
	}
	// The warm-up does not count. It fills the caches, and compacts the loaded blocks of level 1.
	if _, err := sustains(srv.firstRate, min(warmUp, s.duration)); err != nil {
		return err
	}
	sustained, missed, err := search(srv.firstRate, s.rates, func(rate float64) (bool, error) {
		return sustains(rate, s.duration)
	})
	switch {
	case err != nil:
		return err
	case sustained == 0:
		s.report("%s: sustained no rate, down to %.0f segments per second", srv.Name, missed)
	case missed == 0:
		s.report("%s: sustained all rates, up to %.0f segments per second", srv.Name, sustained)
	default:
		s.report("%s: sustained %.0f segments per second, but not %.0f", srv.Name, sustained, missed)
	}
	return nil
}

// search raises or lowers a rate until it has found a sustained rate next to a missed one.
// If the attempts run out first, one of the two is 0.
func search(rate float64, attempts int, sustains func(float64) (bool, error)) (sustained, missed float64, err error) {
	for range attempts {
		rounded := math.Round(rate)
		ok, err := sustains(rounded)
		if err != nil {
			return 0, 0, err
		}
		if ok {
			sustained = rounded
			rate *= rateFactor
		} else {
			missed = rounded
			rate = max(1, rate/rateFactor)
		}
		if sustained > 0 && missed > 0 {
			break
		}
	}
	return sustained, missed, nil
}

func (s *session) scale(ctx context.Context) error {
	if err := s.scaleOut(ctx, "skerry", ""); err != nil || s.earlier == "" {
		return err
	}
	// The link keeps the local path out of the transcript.
	const link = "./earlier-skerry"
	if err := os.Symlink(s.earlier, link); err != nil {
		return err
	}
	defer os.Remove(link)
	return s.scaleOut(ctx, "earlier", " -program "+link)
}

// scaleOut saturates three nodes and nine. A rate with failed requests is not a sustained one, so in that case nine
// nodes run once more, at 90 % of that rate.
func (s *session) scaleOut(ctx context.Context, name, flags string) error {
	three, err := s.steadyMix(ctx, name+"-scale-3.json", "-nodes 3"+flags)
	if err != nil {
		return err
	}
	compare := func(nine result.Scaling, how string) {
		s.report("%s, nine nodes, %s: %.0f segments per second, %.2f times the %.0f of three; %d and %d failed requests",
			name, how, nine.Rate, nine.Rate/three.Rate, three.Rate, nine.Failed, three.Failed)
	}
	nine, err := s.steadyMix(ctx, name+"-scale-9.json", "-nodes 9"+flags)
	if err != nil {
		return err
	}
	compare(nine, "saturated")
	if nine.Failed == 0 {
		return nil
	}
	flags += fmt.Sprintf(" -write-rate %.0f", 0.9*nine.Rate)
	nine, err = s.steadyMix(ctx, name+"-scale-9-fixed.json", "-nodes 9"+flags)
	if err != nil {
		return err
	}
	compare(nine, "at a fixed rate")
	return nil
}

func (s *session) steadyMix(ctx context.Context, out, flags string) (result.Scaling, error) {
	file, err := s.bench(ctx, out, "scale %s -cpu-per-node %g -shards 12 -repeat 1 -work-dir .", flags, s.cpuPerNode)
	if err != nil {
		return result.Scaling{}, err
	}
	for _, row := range file.Scaling {
		if row.Load == "steady mix, segments" {
			return row, nil
		}
	}
	return result.Scaling{}, errors.New("the results of skerry bench scale have no steady mix")
}
