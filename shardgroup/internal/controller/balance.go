package controller

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// unmeasuredTimeout is how long load measurements may keep failing. After that, the controller balances replicas and leaders even
// though the groups' weights are not fresh.
const unmeasuredTimeout = 10 * time.Minute

// balancer evens out the load and size of the groups. It has its own loop, so that measuring and planning do not delay repairs.
type balancer struct {
	*Controller
	due chan struct{}

	// piloting guards pilot, and is also held while a plan is computed.
	piloting sync.Mutex
	pilot    placement.Pilot
	// unmeasured is the error of the last load measurement, or nil. measured is when the balancer last ran without such an error.
	unmeasured error
	measured   time.Time

	weighing sync.Mutex
	weights  map[uint64]placement.Weight
	growing  bool
	// steadyAt is the map version at which the groups' weights were last computed, if they were stable then or if load measurements
	// had been failing for longer than unmeasuredTimeout. Otherwise it is 0.
	steadyAt uint64

	shown shownPlans
}

func (b *balancer) run(ctx context.Context) {
	defer b.options.Balance.show(nil)
	for ctx.Err() == nil {
		wait := min(controlInterval, b.options.HeartbeatInterval)
		if b.balance(ctx) {
			wait = controlPause
		}
		loops.PauseUnless(ctx, wait, b.due)
	}
}

// balance takes one rebalancing step, and reports whether another step may be possible right away.
func (b *balancer) balance(ctx context.Context) bool {
	picture, operations, err := b.picture()
	if err != nil {
		return false
	}
	ranges := placement.JudgeRanges(picture, b.placement(), b.ledger.withProgress(operations))
	var survey placement.Survey
	looks := b.pilot.Due(ranges) // no lock is needed, because only this goroutine modifies the pilot
	if looks {
		survey, err = b.survey(ctx, picture, backgroundSurveyTimeout)
		b.options.Steps.WithLabelValues("measure load", map[bool]string{true: "ok", false: "failed"}[err == nil]).Inc()
	}
	b.piloting.Lock()
	b.unmeasured = err
	if err == nil {
		b.measured = time.Now()
	}
	if looks && err == nil {
		b.pilot.Look(ranges, survey)
	}
	step := b.pilot.Next(ranges)
	weights, steady := b.pilot.Weights(ranges)
	status, _ := b.pilot.Status(ranges)
	b.piloting.Unlock()
	b.options.Balance.show(status)

	b.weighing.Lock()
	b.weights, b.steadyAt = weights, 0
	b.growing = len(weights) > 0 && ranges.Growing() // groups without a weight cost nothing to copy
	if steady || time.Since(b.measured) > unmeasuredTimeout {
		b.steadyAt = picture.Map.GetCluster().GetMapVersion()
	}
	b.weighing.Unlock()
	if step == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, b.stretch(stepTimeout))
	defer cancel()
	_, changed, err := Change(ctx, b.group, step.RequestID, step.DirectoryChange)
	if changed {
		b.noteRebalance(step.DirectoryChange, "", status)
		loops.Wake(b.wake)
	}
	message := step.ProtoReflect()
	what := strings.ReplaceAll(string(message.WhichOneof(message.Descriptor().Oneofs().ByName("change")).Name()), "_", " ")
	return b.count("rebalance", what, what+": "+step.GetReason(), err) && changed
}

// weigh adds the groups' weights to a view of the cluster, and marks them as unsteady unless they are stable for the current map version.
func (b *balancer) weigh(p *placement.Picture) {
	b.weighing.Lock()
	defer b.weighing.Unlock()
	p.Weights, p.Growing = b.weights, b.growing
	p.Unsteady = b.steadyAt != p.Map.GetCluster().GetMapVersion()
}

// status returns the state of rebalancing, and its findings.
func (b *balancer) status(p placement.Picture, operations []*clusterv1.Operation) (*nodev1.RebalanceStatus, []*nodev1.Finding) {
	ranges := placement.JudgeRanges(p, b.placement(), operations)
	spreading, blocked := placement.Spreading(p, b.placement())
	b.piloting.Lock()
	defer b.piloting.Unlock()
	status, findings := b.pilot.Status(ranges)
	status.Spreading, status.SpreadingBlocked = spreading, blocked
	if b.pilot.AwaitsRebalance(ranges) {
		status.Spreading = ""
		status.SpreadingBlocked = "the newest nodes wait for the groups that the next rebalance creates"
	}
	if b.unmeasured != nil && (len(status.GetStages()) == 0 || !status.GetRebalance().Open()) {
		status.Waits = "the load is not measured: " + b.unmeasured.Error()
	}
	return status, findings
}

// BalanceMetrics holds the metrics of rebalancing. The values are 0 on every node except the directory's leader.
type BalanceMetrics struct {
	*collectors.Set
	skew          *prometheus.GaugeVec
	advised, left prometheus.Gauge
}

// NewBalanceMetrics returns a node's rebalancing metrics.
func NewBalanceMetrics() *BalanceMetrics {
	set := new(collectors.Set)
	m := &BalanceMetrics{
		Set: set,
		skew: set.GaugeVec("skerry_rebalance_skew_ratio",
			"Highest load or size of a group, divided by the mean; 1 is even. Always 0 except on the directory group's leader.", "of"),
		advised: set.Gauge("skerry_rebalance_advised_moves",
			"Range moves that would fix a lasting imbalance between groups. If above 0, run skerry rebalance plan."),
		left: set.Gauge("skerry_rebalance_pending_moves",
			"Unfinished moves of the current rebalance. If constant for hours, run skerry rebalance status."),
	}
	m.show(nil)
	return m
}

func (m *BalanceMetrics) show(status *nodev1.RebalanceStatus) {
	m.skew.WithLabelValues("load").Set(status.GetSkew().GetLoad())
	m.skew.WithLabelValues("size").Set(status.GetSkew().GetSize())
	m.advised.Set(float64(status.GetAdvisedMoves()))
	left := 0
	if status.GetRebalance().Open() {
		left = status.Pending()
	}
	m.left.Set(float64(left))
}
