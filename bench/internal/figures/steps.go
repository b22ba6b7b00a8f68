package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/skerrydb/skerry/bench/result"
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

func (s *session) throughput(ctx context.Context) error {
	servers := s.servers()
	for _, srv := range servers {
		if _, err := os.Stat(srv.contents); err != nil {
			return fmt.Errorf("run the step compare first, with the same -dir and -blocks: %w", err)
		}
	}
	for _, srv := range servers {
		_, err := s.with(ctx, srv, func() error { return s.highestRate(ctx, srv) })
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *session) highestRate(ctx context.Context, srv *server) error {
	sustains := func(rate float64, duration time.Duration) (bool, error) {
		file, err := s.bench(ctx, srv.contents, "frontend %s -data %s -write-rate %.0f -rate 2 -outage 0s -duration %s",
			srv.target(), srv.contents, rate, duration)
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
