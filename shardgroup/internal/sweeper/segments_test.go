package sweeper

import (
	"slices"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/statemachine"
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

func TestOnlyRemovableBlocksAreIndexed(t *testing.T) {
	closed := time.Unix(100*86400, 0)
	periods := retention.Periods{Default: day, Overrides: map[string]time.Duration{"kept": 0}, Bytes: map[string]uint64{"limited": 1}}
	for blocks, want := range map[statemachine.Unindexed]bool{
		{Tenant: "a", Partition: 99 * 86400}:        true,
		{Tenant: "a", Partition: 99*86400 + 21600}:  false,
		{Tenant: "kept"}:                            false,
		{Tenant: "limited", Partition: 100 * 86400}: true,
	} {
		if got := mayRemove(periods, blocks, closed); got != want {
			t.Errorf("%+v: got %t", blocks, got)
		}
	}
}
