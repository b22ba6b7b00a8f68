package compactor

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/schedule"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
)

// A leader whose clock is untrusted hands out jobs, but no tombstones.
func TestNoTombstonesByADoubtedClock(t *testing.T) {
	for _, trusted := range []bool{true, false} {
		p := &polls{options: Options{Config: schedule.Defaults(), Clock: clock.New(time.Now, nil, func() bool { return trusted }), Bucket: &owner.Bucket{Memory: &owner.Memory{}}}}
		p.options.Cluster = cluster.New(cluster.Options{SetAddress: func(_, _ string) {}}, cluster.Identity{}, zap.NewNop())
		rules := p.guarded(p.options.Config)
		if hands := rules.Compaction.TombstonesMax > 0; hands != trusted {
			t.Errorf("trusted: %v, hands out tombstones: %v", trusted, hands)
		}
		rules.Compaction.TombstonesMax = p.options.Config.Compaction.TombstonesMax
		if err := rules.Validate(); err != nil || len(rules.Compaction.Levels) != len(p.options.Config.Compaction.Levels) {
			t.Errorf("%v, rules %+v", err, rules)
		}
	}
}

// The slower a group's last decision was, the more time must remain until the caller's deadline for the group to assign jobs. But one
// slow decision must not stop assignments forever.
func TestTimeToAssignFollowsTheGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		for _, test := range []struct {
			lastProposal, left time.Duration
			late               bool
		}{{2 * ms, 200 * ms, true}, {2 * ms, 400 * ms, false}, {400 * ms, 700 * ms, true}, {400 * ms, 900 * ms, false}, {5000 * ms, 1200 * ms, false}} {
			ctx, cancel := context.WithTimeout(t.Context(), test.left)
			if late := (&polls{lastProposal: test.lastProposal}).tooLateToAssign(ctx); late != test.late {
				t.Errorf("with %s left, after a decision of %s: too late is %t", test.left, test.lastProposal, late)
			}
			cancel()
		}
	})
}
