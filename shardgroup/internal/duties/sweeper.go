package duties

import (
	"context"
	"fmt"
	"iter"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// sweepPause is the time between sweeps while there is more to remove than one may.
const sweepPause = 5 * time.Second

// answerPause is the time between sweeps while an operator is asked: it is soon seen that
// there is an answer.
const answerPause = time.Minute

// sweeper removes expired index shards of a group while this replica leads it.
// Each sweep judges the state as it is: one that was lost, or came too late, is
// made up for by the next.
type sweeper struct {
	group    *raft.Replica
	config   func(statemachine.View) retention.Config
	interval time.Duration
	periods  func() (retention.Periods, error)
	format   func() uint32
	clock    *clock.Clock
	metrics  *compactionMetrics
	log      *zap.Logger
	asked    *questions
	pass     pass

	// Is sweep, except in tests of run.
	once func(ctx context.Context, epoch uint64, after retention.Place) (next retention.Place, err error)
}

func (d *Duties) newSweeper(g *raft.Replica) *sweeper {
	s := &sweeper{
		group: g, config: d.retentionConfig, asked: &d.questions, interval: d.options.RetentionInterval, periods: d.periods, clock: d.options.Clock,
		format: d.options.Cluster.DataFormat, metrics: d.options.Metrics.compaction, log: d.log.With(zap.Uint64("group", g.GroupID)),
	}
	s.once = s.sweep
	return s
}

// periods returns how long tenants keep their data now.
func (d *Duties) periods() (retention.Periods, error) {
	switch {
	case d.options.Periods != nil:
		return d.options.Periods()
	case d.options.Overrides == nil:
		return d.options.Retention.Periods, nil
	}
	said, err := d.options.Overrides.Now()
	if err != nil {
		return retention.Periods{}, err
	}
	return retention.Periods{Default: d.options.Retention.Periods.Default, Overrides: said.Periods, Doubts: said.Doubts}, nil
}

// run sweeps once in an interval, for the first time after a whole one, until the
// context ends. The epoch is that of the leadership which it belongs to.
func (s *sweeper) run(ctx context.Context, epoch uint64) {
	if s.interval <= 0 {
		return
	}
	timer := time.NewTimer(s.interval)
	defer timer.Stop()
	defer s.ask(nil)
	var after retention.Place
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		next, err := s.once(ctx, epoch, after)
		switch {
		case ctx.Err() != nil:
			s.metrics.sweeps.WithLabelValues("superseded").Inc()
			return
		case err != nil:
			s.metrics.sweeps.WithLabelValues("failed").Inc()
			s.log.Warn("a sweep for expired data failed, will try again", zap.Duration("in", s.interval), zap.Error(err))
		default:
			after = next
		}
		if err == nil && next != (retention.Place{}) {
			// There is more than one sweep's work.
			timer.Reset(min(s.interval, sweepPause))
			continue
		}
		if len(s.pass.questions) > 0 {
			timer.Reset(min(s.interval, answerPause))
			continue
		}
		timer.Reset(s.interval)
	}
}

// sweep removes what has expired behind a place, as far as the budget goes, and
// returns where the next sweep begins.
func (s *sweeper) sweep(ctx context.Context, epoch uint64, after retention.Place) (retention.Place, error) {
	// A majority must agree with the clock, or one that is ahead would expire what is young.
	now, err := s.clock.Trusted()
	if err != nil {
		return after, err
	}
	var plan retention.Plan
	var mark *raftlogv1.RetentionMark
	var on judged
	err = s.group.Inspect(func(v statemachine.View) (err error) {
		if len(v.Ranges) == 0 {
			return nil // whatever it has is on its way
		}
		config := s.config(v)
		// The config has the clock's jump as of now. If the clock was just set back, the time above is still the wrong one.
		again, err := s.clock.Trusted()
		if err != nil {
			return err
		}
		if again.Before(now) {
			now = again
		}
		on = judged{
			asks: config.Record != nil, applied: v.Applied, record: v.Retention.GetRevision(),
			seen: v.Retention.GetMark().GetSeen(), remembersApprovals: clusterv1.FeatureStandingApprovals.In(s.format()),
		}
		plan, err = planRetention(ctx, v, config, s.periods, func() time.Time { return now }, after)
		return err
	})
	if err != nil {
		return after, err
	}
	if on.asks {
		mark = s.pass.follow(plan, after, on)
		s.ask(s.pass.questions)
	}
	if len(plan.Remove) > 0 || mark != nil {
		if superseded, err := s.remove(ctx, epoch, plan.Remove, on, mark); superseded || err != nil {
			return after, err
		}
	}
	outcome := "complete"
	if plan.Next != (retention.Place{}) {
		outcome = "budget"
	}
	s.metrics.sweeps.WithLabelValues(outcome).Inc()
	s.metrics.lastSweep.Set(float64(now.UnixMilli()) / 1000)
	return plan.Next, nil
}

// planRetention plans a sweep with the periods of now.
func planRetention(ctx context.Context, v statemachine.View, config retention.Config, periods func() (retention.Periods, error), now func() time.Time, after retention.Place) (retention.Plan, error) {
	var err error
	if config.Periods, err = periods(); err != nil {
		return retention.Plan{}, fmt.Errorf("%w: retention periods are not known: %w", fault.ErrNotReady, err)
	}
	if err := config.Periods.Validate(); err != nil {
		return retention.Plan{}, fmt.Errorf("retention periods: %w", err)
	}
	// Not log time: what a node whose clock ran ahead once wrote must not make data
	// expire for all.
	return retention.Make(patientView{PlanView{v}, ctx}, config, planner.Time(now().UnixNano()), after)
}

// patientView lets others work while it is read, and ends with its context.
type patientView struct {
	retention.View
	ctx context.Context
}

// Rows is for planning.
func (v patientView) Rows(after retention.Place) iter.Seq2[retention.Row, error] {
	return func(yield func(retention.Row, error) bool) {
		for row, err := range v.View.Rows(after) {
			if err == nil {
				err = v.ctx.Err()
			}
			if !yield(row, err) || err != nil {
				return
			}
		}
	}
}

// remove proposes the removals. It reports whether another leader came first:
// then it is his to sweep.
func (s *sweeper) remove(ctx context.Context, epoch uint64, remove []retention.Removal, on judged, mark *raftlogv1.RetentionMark) (superseded bool, err error) {
	command, err := sweepCommand(retentionDecision(epoch, remove), on, mark)
	if err != nil {
		return false, err
	}
	result, err := s.group.Propose(ctx, command)
	if err != nil {
		return false, err
	}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK:
	case raftlogv1.Result_STATUS_STALE_LEADER:
		s.metrics.sweeps.WithLabelValues("superseded").Inc()
		return true, nil
	default:
		return false, fmt.Errorf("%w: %s: %s", fault.ErrRefused, result.GetStatus(), result.GetMessage())
	}
	outcome := &raftlogv1.RetentionOutcome{}
	if err := outcome.UnmarshalVT(result.GetPayload()); err != nil {
		return false, err
	}
	s.pass.broken = s.pass.broken || outcome.GetSkipped() > 0
	if len(remove) == 0 {
		return false, nil
	}
	s.metrics.removedShards.Add(float64(outcome.GetShards()))
	s.metrics.removedBlocks.Add(float64(outcome.GetBlocks()))
	s.metrics.removedObjects.Add(float64(outcome.GetObjectBytes()))
	s.log.Info("removed expired data", zap.Uint64("index_shards", outcome.GetShards()), zap.Uint64("blocks", outcome.GetBlocks()),
		zap.Uint64("object_bytes", outcome.GetObjectBytes()), zap.Uint64("changed_meanwhile", outcome.GetSkipped()))
	return false, nil
}
