package sweeper

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
)

// covered is what a leader remembers of a pass, so that the next pass reads only the partitions in which something may
// have expired since.
type covered struct {
	retention.Since
	applied uint64
	periods retention.Periods
	ranges  []*clusterv1.Range
}

// fits reports whether the group has the same ranges as during the pass, and none of them moves. c may be nil.
func (c *covered) fits(v statemachine.View) bool {
	return c != nil && len(v.Moves) == 0 && v.HasRanges(c.ranges)
}

// holds is like fits, and also requires the same periods, and a clock that has not gone back.
func (c *covered) holds(v statemachine.View, periods retention.Periods, now planner.Time) bool {
	if !c.fits(v) || now < c.At || c.periods.Default != periods.Default || !c.periods.Patterns.Equal(periods.Patterns) {
		return false
	}
	return maps.Equal(c.periods.Overrides, periods.Overrides) && maps.Equal(c.periods.Doubts, periods.Doubts)
}

// passes remembers the last complete pass, and the running one. Either is nil if it cannot be relied on.
type passes struct{ last, running *covered }

// plan plans the next sweep of a pass.
func (p *passes) plan(ctx context.Context, v statemachine.View, config retention.Config, now planner.Time, after retention.Place,
) (retention.Plan, error) {
	if p.last.holds(v, config.Periods, now) {
		config.Since = &retention.Since{At: p.last.At, Partitions: slices.Clone(p.last.Partitions)}
		for _, seconds := range v.ChangedAfter(p.last.applied) {
			config.Since.Partitions = append(config.Since.Partitions, planner.Time(seconds)*planner.Time(time.Second))
		}
	}
	if after == (retention.Place{}) {
		periods := config.Periods
		periods.Overrides = maps.Clone(periods.Overrides) // a program that supplies the periods may change its maps
		periods.Doubts = maps.Clone(periods.Doubts)
		p.running = &covered{retention.Since{At: now}, v.Applied, periods, v.Ranges}
	}
	plan, err := retention.Make(yieldingView{planview.Of(v), ctx}, config, now, after)
	if err == nil && p.running.holds(v, config.Periods, now) {
		p.running.Partitions = slices.Compact(append(p.running.Partitions, plan.Revisit...))
	} else {
		p.running = nil
	}
	if err == nil && plan.Next == (retention.Place{}) {
		p.last = p.running
	}
	return plan, err
}
