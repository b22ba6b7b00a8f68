package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/internal/retry"
)

const (
	// blocksPerTenant is about what a tenant of the shape sparse has in 28 days.
	blocksPerTenant = 5000
	// A server is idle when it uses less than idleCPUs for idleTime.
	idleCPUs, idleTime, idleTimeout = 0.05, 3 * time.Second, 15 * time.Minute
	callers                         = 16
)

// compare loads the servers that have no data yet, queries them in alternating rounds, and then restarts them in turn.
// No server ever stops cleanly.
func (s *session) compare(ctx context.Context) (err error) {
	servers, figures := s.servers(), &table{}
	for _, srv := range servers {
		if _, err := s.start(ctx, srv); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, srv.Kill()) }()
		seconds, err := s.load(ctx, srv)
		if err != nil {
			return err
		}
		figures.add("CPU time of the load, s", srv.Name, seconds)
	}
	if err := s.queryAll(ctx, servers, figures); err != nil {
		return err
	}
	for _, srv := range servers {
		bytes, err := usage.Folder(srv.dir)
		if err = errors.Join(err, srv.Kill()); err != nil {
			return err
		}
		figures.add("disk, MiB", srv.Name, bytes/mebibyte)
	}
	for range s.restarts {
		for _, srv := range servers {
			// A restart that has dropped blocks gives wrong responses.
			ready, err := s.with(ctx, srv, func() error {
				_, err := s.query(ctx, "-kind first-100", srv)
				return err
			})
			if err != nil {
				return err
			}
			figures.add("restart after kill -9, s", srv.Name, ready.Seconds())
		}
	}
	s.report("medians, with the least and the most; a ratio divides by the first server. All responses were right, and so equal.")
	return figures.write(s.out)
}

// load gives a running server its blocks unless it has them, and waits until it is idle. It returns the CPU seconds
// that the load has cost, also if that was in an earlier run.
func (s *session) load(ctx context.Context, srv *server) (seconds float64, err error) {
	record := srv.dir + ".cpu"
	if text, err := os.ReadFile(record); err == nil {
		s.report("%s was loaded by an earlier run, so its memory is that after a restart", srv.Name)
		_, err = fmt.Sscan(string(text), &seconds)
		return seconds, errors.Join(err, awaitIdle(ctx, srv))
	}
	end, err := s.endOfData()
	if err != nil {
		return 0, err
	}
	before := usage.CPUSeconds(srv.PID())
	loaded, err := s.bench(ctx, srv.contents, "load %s -shape sparse -tenants %d -days %g -releases %d -end %s -callers 256 -timeout 1m",
		srv.target(), max(1, s.blocks/blocksPerTenant), s.days, s.releases, end.Format(time.RFC3339))
	if err != nil {
		return 0, err
	}
	if err := awaitIdle(ctx, srv); err != nil { // Compactions of the store, and snapshots, are part of the cost.
		return 0, err
	}
	seconds = usage.CPUSeconds(srv.PID()) - before
	s.report("%s has loaded %d blocks in %.1f s of CPU time", srv.Name, loaded.Targets[0].Added, seconds)
	return seconds, os.WriteFile(record, fmt.Appendln(nil, seconds), 0o644)
}

// endOfData returns the time of the newest profiles. All servers in a directory have the same blocks, whenever they were loaded.
func (s *session) endOfData() (time.Time, error) {
	for _, srv := range s.servers() {
		loaded, err := result.Read(srv.contents)
		if err == nil {
			return time.UnixMilli(loaded.Workload.End).UTC(), nil
		}
		if !errors.Is(err, os.ErrNotExist) {
			return time.Time{}, err
		}
	}
	return time.Now().UTC().Truncate(24 * time.Hour), nil
}

func awaitIdle(ctx context.Context, srv *server) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for {
		before := usage.CPUSeconds(srv.PID())
		if !retry.Pause(ctx, idleTime) {
			return fmt.Errorf("wait until %s is idle: %w", srv.Name, ctx.Err())
		}
		if usage.CPUSeconds(srv.PID())-before < idleCPUs*idleTime.Seconds() {
			return nil
		}
	}
}

// queryAll measures the servers in turn, with new queries in each round. It reads their memory as soon as their queries
// of a round end, so that an idle server has no time to give any back.
func (s *session) queryAll(ctx context.Context, servers []*server, figures *table) error {
	file, err := s.query(ctx, fmt.Sprintf("-queries %d -repeat %d -callers %d", s.queries, s.rounds, callers), servers...)
	if err != nil {
		return err
	}
	for _, step := range file.Steps {
		figures.add("memory without mapped files, MiB", step.Target, step.AnonymousBytes/mebibyte)
		figures.add("memory with mapped files, MiB", step.Target, step.MemoryBytes/mebibyte)
	}
	for _, run := range file.Runs {
		figures.add("CPU time of "+run.Scenario+", ms", run.Target, 1000*run.CPUSecondsPerAnswer)
	}
	for _, run := range file.Runs {
		figures.add(run.Scenario+" per second", run.Target, run.Throughput)
	}
	return nil
}

// query fails if a call fails, or if a response is not the one that the workload implies.
func (s *session) query(ctx context.Context, flags string, servers ...*server) (*result.File, error) {
	for _, srv := range servers {
		flags += " " + srv.target()
	}
	first := servers[0]
	file, err := s.bench(ctx, fmt.Sprintf("%s-queries-%d.json", first.dir, first.Lives()), "frontend %s -data %s", flags, first.contents)
	if err != nil {
		return nil, err
	}
	if at := slices.IndexFunc(file.Runs, func(run result.Run) bool { return run.Failed > 0 }); at >= 0 {
		return nil, fmt.Errorf("%s failed queries of the kind %s", file.Runs[at].Target, file.Runs[at].Scenario)
	}
	return file, nil
}
