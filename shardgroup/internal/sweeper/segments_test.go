package sweeper

import (
	"slices"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
)

// A segment follows the period of the tenant that has data in it, and not the default.
func TestSegmentsFollowTheirTenants(t *testing.T) {
	for _, period := range []time.Duration{3 * day, 30 * day} {
		g := newSweptGroup(t, retention.Periods{Default: 10 * day, Overrides: map[string]time.Duration{"acme": period}})
		g.add("acme", 0, period+day, time.Minute)
		kept := g.add("acme", 0, period-day, time.Minute)
		g.pass()
		if got := g.listed(); !slices.Equal(got, []string{kept}) {
			t.Errorf("with a period of %s the segments are %v, want only %s", period, got, kept)
		}
	}
}
