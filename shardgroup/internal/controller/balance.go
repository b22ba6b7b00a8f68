package controller

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// If the load cannot be measured for so long, replicas and leaders are balanced without a new look.
const unmeasuredPatience = 10 * time.Minute

// balancer evens out the groups. It has a loop of its own, so that neither surveys nor plans hold up repairs.
type balancer struct {
	*Controller
	due chan struct{}

	// Held while a plan is made, too.
	piloting sync.Mutex
	pilot    placement.Pilot
	// Why surveys fail, and since when; nil after one that did not.
	unmeasured error
	measured   time.Time

	weighing sync.Mutex
	weights  map[uint64]placement.Weight
	// The version of the map at which they were steady; 0 if they were not.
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
		select {
		case <-ctx.Done():
		case <-b.due:
		case <-time.After(wait):
		}
	}
}

// balance takes a step, and reports whether the next one may be possible in a moment.
func (b *balancer) balance(ctx context.Context) bool {
	picture, operations, err := b.picture()
	if err != nil {
		return false
	}
	ranges := placement.JudgeRanges(picture, b.placement(), b.ledger.tell(operations))
	var survey placement.Survey
	looks := b.pilot.Due(ranges) // nobody else changes it
	if looks {
		survey, err = b.survey(ctx, picture, backgroundSurveyTimeout)
		b.options.Steps.WithLabelValues("measure load", map[bool]string{true: "ok", false: "failed"}[err == nil]).Inc()
	}
	b.piloting.Lock()
	if b.unmeasured = err; err == nil {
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
	if b.weights, b.steadyAt = weights, 0; steady || time.Since(b.measured) > unmeasuredPatience {
		b.steadyAt = picture.Map.GetCluster().GetMapVersion()
	}
	b.weighing.Unlock()
	if step == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	_, changed, err := Change(ctx, b.group, step.RequestID, step.DirectoryChange)
	if changed {
		loops.Wake(b.wake)
	}
	message := step.ProtoReflect()
	what := strings.ReplaceAll(string(message.WhichOneof(message.Descriptor().Oneofs().ByName("change")).Name()), "_", " ")
	return b.count("rebalance", what, what+": "+step.GetReason(), err) && changed
}

// weigh puts the weights of groups into a picture.
func (b *balancer) weigh(p *placement.Picture) {
	b.weighing.Lock()
	defer b.weighing.Unlock()
	p.Weights, p.Unsteady = b.weights, b.steadyAt != p.Map.GetCluster().GetMapVersion()
}

// status tells how it stands.
func (b *balancer) status(p placement.Picture, operations []*clusterv1.Operation) (*nodev1.RebalanceStatus, []*nodev1.Finding) {
	ranges := placement.JudgeRanges(p, b.placement(), operations)
	spreading, blocked := placement.Spreading(p, b.placement())
	b.piloting.Lock()
	defer b.piloting.Unlock()
	status, findings := b.pilot.Status(ranges)
	status.Spreading, status.SpreadingBlocked = spreading, blocked
	if b.unmeasured != nil && len(status.GetStages()) == 0 {
		status.Waits = "the load is not measured: " + b.unmeasured.Error()
	}
	return status, findings
}

// BalanceMetrics are those of rebalancing. Only the directory's leader has other values than 0.
type BalanceMetrics struct {
	skew          *prometheus.GaugeVec
	advised, left prometheus.Gauge
}

// NewBalanceMetrics returns those of a node.
func NewBalanceMetrics() *BalanceMetrics {
	m := &BalanceMetrics{
		skew: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "skerry_rebalance_skew_ratio", Help: "The most load, or size, that a group has, divided by the mean; 1 is even. 0 but at the directory's leader.",
		}, []string{"of"}),
		advised: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_rebalance_advised_moves", Help: "Moves that would end an imbalance of the groups which has lasted. Above 0: see skerry rebalance plan.",
		}),
		left: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_rebalance_pending_moves", Help: "Moves that a rebalance has still to make or to end. The same for hours: see skerry rebalance status.",
		}),
	}
	m.show(nil)
	return m
}

// Collectors returns all of them.
func (m *BalanceMetrics) Collectors() []prometheus.Collector {
	return []prometheus.Collector{m.skew, m.advised, m.left}
}

func (m *BalanceMetrics) show(status *nodev1.RebalanceStatus) {
	m.skew.WithLabelValues("load").Set(status.GetSkew().GetLoad())
	m.skew.WithLabelValues("size").Set(status.GetSkew().GetSize())
	m.advised.Set(float64(status.GetAdvisedMoves()))
	m.left.Set(float64(status.Pending()))
}
