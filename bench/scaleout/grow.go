package scaleout

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/local"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
)

const (
	// usualGrowAt is the load at which three nodes grow by default. An operator would not wait longer.
	usualGrowAt = 0.7
	// The search for a load starts at firstRate segments a second for each CPU, and corrects that rate rateSteps times.
	firstRate, rateSteps = 250, 3
)

func (r *run) rebalanceAfter() time.Duration { return max(6*r.Duration, time.Second) }

// open returns the options of the steady mix with callers that keep to their rate, as segment-writers do.
func (r *run) open(rate float64, duration time.Duration) scenario.SteadyOptions {
	o := r.steady(duration)
	o.Warmup = 0
	o.Open = true
	o.Rate = max(1, rate)
	o.Callers = min(1+int(4*o.Rate), 1<<12)
	return o
}

// rateAt finds the rate at which the busiest node uses a share of its CPU quota. It also returns the share that it has
// last measured. A closed loop would not tell, because its adds come in bursts, which are cheaper.
func (r *run) rateAt(ctx context.Context, share float64) (rate, busy float64, err error) {
	rate = firstRate * r.CPUPerNode * share
	for step := range rateSteps {
		if step > 0 {
			rate *= min(2, math.Pow(share/busy, 1.5)) // Batching makes the CPU time grow more slowly than the rate.
		}
		var start, used cpuTimes
		o := r.open(rate, 2*r.Duration)
		o.Started = func() { start = r.cpuNow() }
		o.Ended = func() { used = r.cpuNow().since(start) }
		done, err := r.session.Steady(ctx, o)
		if err := r.noteCalls(sizing, o.Callers, done.Calls, err); err != nil {
			return 0, 0, err
		}
		busy = slices.Max(used.nodes) / used.seconds / r.CPUPerNode
	}
	return rate, busy, nil
}

// loadForGrowth returns the load under which the cluster grows, and the share of a quota that it takes. Nodes without a
// quota have no known capacity, so their callers wait for responses and for compaction.
func (r *run) loadForGrowth(ctx context.Context) (o scenario.SteadyOptions, busy float64, err error) {
	if r.CPUPerNode == 0 {
		o = r.steady(0)
		o.Warmup = 0
		return o, 0, nil
	}
	r.Step(sizing)
	rate, busy, err := r.rateAt(ctx, cmp.Or(r.GrowAt, usualGrowAt))
	return r.open(rate, 0), busy, err
}

// grow adds the other nodes to the first three, while the steady mix keeps those busy.
func (r *run) grow(ctx context.Context) error {
	if r.cluster == nil {
		return nil
	}
	r.streamGroups = 1
	if r.Nodes == FirstNodes {
		return nil
	}
	o, busy, err := r.loadForGrowth(ctx)
	if err != nil {
		return err
	}
	r.Step(growing)
	r.calls = result.CallCounts{}
	var growth local.Growth
	// Replicas may move once rebalance-after has passed, so a run that counts them must last longer than that.
	settle := 2 * r.Duration
	if r.GrowAt > 0 {
		settle += r.rebalanceAfter()
	}
	o.Prepare = func() (err error) {
		growth, err = r.cluster.GrowUnderLoad(ctx, r.Nodes-FirstNodes, settle, r.limitNewNodes)
		return err
	}
	done, err := r.session.Steady(ctx, o)
	err = errors.Join(r.noteCalls(growing, o.Callers, done.Calls, err), r.noteCalls(growing+", polls", o.Workers, done.Polls, nil))
	r.file.Steps = append(r.file.Steps, result.Step{
		Name: "scale out", Target: r.Target, Blocks: r.session.Added(), Seconds: growth.Took.Seconds(),
		Details: map[string]uint64{
			"rounds": uint64(growth.Rounds), "replicas_copied": uint64(max(0, growth.Copied)), "stream_groups": uint64(growth.StreamGroups),
			"cpu_percent_before": uint64(math.Round(100 * busy)), "write_rate": uint64(math.Round(o.Rate)), "failed_calls": r.calls.Failed,
		},
	})
	r.calls = result.CallCounts{}
	r.streamGroups = growth.StreamGroups
	if err != nil {
		return err
	}
	// Like Pyroscope's clients, those of the benchmark have stayed with the old nodes so far.
	r.Addresses = r.cluster.Addresses()
	conns, err := r.connect()
	if err == nil {
		r.session.Use(conns)
	}
	return err
}

func (r *run) limitNewNodes() error {
	all := r.cluster.PIDs()
	fresh := slices.Clone(all[len(r.PIDs):])
	r.PIDs = all
	return r.quotas.Limit(fresh, r.CPUPerNode)
}
