package scaleout

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/internal/retry"
)

// The names of the loads in result files.
const (
	adds      = "adds"
	lives     = "segments added and compacted"
	queries   = "small queries"
	sizing    = "steady mix, before the growth"
	growing   = "steady mix, while the cluster grows"
	steadyMix = "steady mix, segments"
)

const (
	// slots is the number of jobs that a worker holds at a time. A real worker has one for each core.
	slots = 4
	// quiet is a timeout for the compaction step. The step ends if the server hands out no job for this long, even if enough blocks
	// for a job are still waiting. The timeout is longer than a job's lease, so that a job whose worker never received it is
	// reassigned before the step ends.
	quiet = 20 * time.Second
	// pollInterval is shorter than Pyroscope's, so that a few workers can stand for many.
	pollInterval = 2 * time.Second
	// refusalPause is how long a caller backs off after the server rejected its call.
	refusalPause = 100 * time.Millisecond

	// The nodes count as idle if each uses less than idleCPUs of a core, averaged over idleWindow. If they are not idle after
	// idleTimeout, the benchmark continues anyway.
	idleCPUs    = 0.04
	idleWindow  = 2 * time.Second
	idleTimeout = 20 * time.Second
)

func (r *run) paced(callers int) pace.Options {
	return pace.Options{Callers: callers, Pause: refusalPause, Progress: r.Progress, ProgressEach: time.Second}
}

func (r *run) workers() int { return r.Nodes * max(1, r.Callers/16) }

// measure runs the loads in sequence. Each load starts from the data that the previous one left.
func (r *run) measure(ctx context.Context) error {
	if err := r.grow(ctx); err != nil || r.GrowAt > 0 {
		return err
	}
	if err := r.measureSteady(ctx); err != nil {
		return err
	}
	if err := r.measureLives(ctx); err != nil {
		return err
	}
	if err := r.prepareQueries(ctx); err != nil {
		return err
	}
	return r.measureQueries(ctx)
}

// measureLives adds a backlog of segments, and then compacts them.
func (r *run) measureLives(ctx context.Context) error {
	r.Step(adds)
	r.session.BindCallers() // Until now all shards got the same rate, as in a deployment.
	blocks, start := r.backlog, r.cpuNow()
	m, err := r.session.Load(ctx, r.session.Added()+blocks, r.paced(r.Nodes*r.Callers))
	adding := r.cpuNow().since(start)
	if err := r.noteCalls(adds, r.Nodes*r.Callers, m, err); err != nil {
		return err
	}
	r.note(adds, float64(blocks), adding, nil)

	r.Step("compaction")
	start = r.cpuNow()
	m, done, err := r.session.Compact(ctx, scenario.CompactOptions{Slots: slots, Quiet: quiet}, r.paced(r.workers()))
	compacting := r.cpuNow().since(start)
	if err := r.noteCalls("polls", r.workers(), m, err); err != nil {
		return err
	}
	if done.Segments == 0 {
		return errors.New("no segment was compacted: a compaction job needs 20 segments of one shard, so use more blocks or fewer shards")
	}
	// The rate covers both adding and compacting a segment. For compaction, count the time only up to the last job, and not the wait
	// for further jobs. For the adds, count only the share of the segments that were compacted, because segments that are too few to
	// fill a job stay uncompacted.
	compacting.seconds = done.Seconds
	r.note(lives, float64(done.Segments), compacting.plus(adding, float64(done.Segments)/float64(blocks)), nil)
	return nil
}

// prepareQueries brings clusters of all sizes into the same state. It runs without CPU quotas and is not measured.
func (r *run) prepareQueries(ctx context.Context) error {
	if err := r.quotas.Lift(); err != nil {
		return err
	}
	// Segments that are too few to fill a job are compacted only after 36 s. A slow cluster has been running long enough for that, but
	// a fast cluster has not. So wait for these segments, or queries would read twice as many index shards in the fast cluster.
	r.Step("remaining segments")
	_, _, err := r.session.Compact(ctx, scenario.CompactOptions{Slots: slots, Quiet: time.Minute, AllSegments: true}, r.paced(r.Nodes))
	if err != nil {
		return err
	}
	r.Step("wait for idle nodes")
	if err := r.awaitIdle(ctx); err != nil {
		return err
	}
	if err := r.restart(ctx); err != nil {
		return err
	}
	// The first queries fill the caches of all replicas.
	r.Step("warm-up")
	o := r.paced(r.queryCallers())
	o.Duration = r.Duration / 2
	m, err := r.session.SmallQueries(ctx, o)
	return errors.Join(r.noteCalls(queries+", warm-up", o.Callers, m, err), r.limit())
}

// restart restarts all nodes to make them flush their memtables. At this point a small cluster has flushed more of its data than a
// large one. Without a restart the larger cluster would be at a disadvantage, because a read from a memtable must skip every earlier
// version of a row.
func (r *run) restart(ctx context.Context) error {
	if r.cluster == nil {
		return nil
	}
	r.Step("restart")
	if err := r.cluster.Restart(ctx); err != nil {
		return err
	}
	r.PIDs = r.cluster.PIDs()
	for _, conn := range r.conns {
		conn.ResetConnectBackoff()
	}
	return nil
}

// awaitIdle waits until the nodes have delivered and flushed the results of compaction. That work would otherwise be counted as part
// of the cost of queries. awaitIdle judges this only by the nodes' CPU usage, so that it works for any server.
func (r *run) awaitIdle(ctx context.Context) error {
	for deadline := time.Now().Add(idleTimeout); len(r.PIDs) > 0 && time.Now().Before(deadline); {
		start := r.cpuNow()
		if !retry.Pause(ctx, idleWindow) {
			return ctx.Err()
		}
		if used := r.cpuNow().since(start); slices.Max(used.nodes) < idleCPUs*used.seconds {
			break
		}
	}
	return nil
}

func (r *run) queryCallers() int { return r.Nodes * max(1, r.Callers/4) }

func (r *run) measureQueries(ctx context.Context) error {
	r.Step(queries)
	o := r.paced(r.queryCallers())
	o.Duration = r.Duration
	start := r.cpuNow()
	m, err := r.session.SmallQueries(ctx, o)
	used := r.cpuNow().since(start)
	if err := r.noteCalls(queries, o.Callers, m, err); err != nil {
		return err
	}
	r.note(queries, float64(m.Answered()), used, nil)
	return nil
}

// steady returns the options of the steady mix for the nodes that the cluster has now.
func (r *run) steady(duration time.Duration) scenario.SteadyOptions {
	workers := len(r.Addresses) * max(1, r.Callers/16)
	return scenario.SteadyOptions{
		Callers: 2 * workers, Workers: workers, Slots: 4 * slots, PollInterval: min(pollInterval, r.Duration/5), Rate: r.Rate,
		Warmup: r.Duration, Duration: duration, Started: func() {}, Ended: func() {},
	}
}

func (r *run) measureSteady(ctx context.Context) error {
	r.Step(steadyMix)
	var start, used cpuTimes
	o := r.steady(6 * r.Duration)
	o.Started = func() { start = r.cpuNow() }
	o.Ended = func() { used = r.cpuNow().since(start) }
	done, err := r.session.Steady(ctx, o)
	if err := errors.Join(r.noteCalls(steadyMix, o.Callers, done.Calls, err), r.noteCalls("steady mix, polls", r.workers(), done.Polls, nil)); err != nil {
		return err
	}
	r.note(steadyMix, done.Rate()*used.seconds, used, done.Jobs[:])
	return nil
}

// noteCalls records the latencies, failures and wrong responses of a load.
func (r *run) noteCalls(load string, callers int, m *pace.Measurement, err error) error {
	if m == nil {
		return err
	}
	made, failed := result.NewRun(result.Run{Scenario: load, Target: r.Target, Repetition: r.Repetition, Callers: callers, Blocks: r.session.Added()}, m)
	r.file.Runs = append(r.file.Runs, made)
	r.calls.Calls += made.Answered + made.Failed
	r.calls.Failed += made.Failed
	return errors.Join(err, failed)
}

// note records the rate and the CPU usage of a load that completed the given number of operations.
func (r *run) note(load string, count float64, used cpuTimes, jobs []uint64) {
	u := result.Utilization{
		Rate: count / used.seconds, ClientCPUs: used.client / used.seconds,
		BusiestCPUs: slices.Max(used.nodes) / used.seconds, IdlestCPUs: slices.Min(used.nodes) / used.seconds,
	}
	for _, seconds := range used.nodes {
		u.AllCPUs += seconds / used.seconds
	}
	r.file.Capacities = append(r.file.Capacities, result.Capacity{
		Load: load, Target: r.Target, Nodes: r.Nodes, Repetition: r.Repetition, Utilization: u, Jobs: jobs, CallCounts: r.calls,
		StreamGroups: r.streamGroups,
	})
	r.calls = result.CallCounts{}
}

// cpuTimes holds wall-clock seconds, and the CPU seconds of this process and of each node.
type cpuTimes struct {
	seconds, client float64
	nodes           []float64
}

func (r *run) cpuNow() cpuTimes {
	t := cpuTimes{seconds: time.Since(r.file.Began).Seconds(), client: usage.CPUSeconds(os.Getpid())}
	for _, pid := range r.PIDs {
		t.nodes = append(t.nodes, usage.CPUSeconds(pid))
	}
	return t
}

func (t cpuTimes) since(start cpuTimes) cpuTimes { return t.plus(start, -1) }

// plus returns t + factor*other.
func (t cpuTimes) plus(other cpuTimes, factor float64) cpuTimes {
	sum := cpuTimes{seconds: t.seconds + factor*other.seconds, client: t.client + factor*other.client}
	for i := range t.nodes {
		sum.nodes = append(sum.nodes, t.nodes[i]+factor*other.nodes[i])
	}
	return sum
}
