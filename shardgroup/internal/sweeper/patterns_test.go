package sweeper

import (
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/internal/patterns"
	"github.com/skerrydb/skerry/planner/retention"
)

// A pass skips the partitions that the last one has covered, but not if a pattern held their tenant back then.
func TestPassAfterPatternReadsAllPartitions(t *testing.T) {
	g := newSweptGroup(t, retention.Periods{Default: 31 * day, Patterns: patterns.Among([]string{"audit-*"})})
	held := g.add("audit-eu", 3, 40*day, 0)
	g.add("other", 3, 40*day, 0)
	recent := g.add("other", 3, 0, 0)
	g.pass()
	g.pass()
	if left := g.listed(); !slices.Equal(left, []string{held, recent}) {
		t.Errorf("with the pattern: %v", left)
	}
	// The object check collects no objects of a tenant whose limits have an error.
	s := &Sweeper{options: Options{Retention: g.config}}
	if limits := s.RetentionOf("audit-eu"); limits.GetRetention() != 0 || !strings.Contains(limits.GetRetentionError(), "audit-*") {
		t.Errorf("limits %v", limits)
	}
	g.config.Periods.Patterns = patterns.Set{}
	g.pass()
	if left := g.listed(); !slices.Equal(left, []string{recent}) {
		t.Errorf("without the pattern: %v", left)
	}
}
