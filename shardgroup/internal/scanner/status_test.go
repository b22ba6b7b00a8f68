package scanner

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/retention"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine"
)

func ordinary(_ int, b *metastorev1.BlockMeta) {
	b.Size = 3 << 20
	b.Datasets[0].Size = 2 << 20
	b.Datasets[0].TableOfContents = []uint64{0, 2<<20 - 2, 2<<20 - 1}
}

func TestLargeMergesFollowTheAgeAndTheSetting(t *testing.T) {
	large, old := bounds{dataset: 32 << 20}, partitionEnd.Add(compaction.MergeLatest)
	for name, before := range map[string]conditions{
		"recent":      {now: old.Add(-time.Second), enabled: true, bounds: large},
		"small bound": {now: old, enabled: true},
	} {
		g := newTestGroup(t)
		g.addSix(ordinary)
		first := g.merges(before)
		if then := g.merges(conditions{now: old, enabled: true, bounds: large}); first != noMerge || then != oneMerge {
			t.Errorf("%s: the merges are %s, and afterwards %s", name, first, then)
		}
	}
}

func (g *testGroup) tenants(limit int) (rows []string, truncated bool) {
	if err := g.Inspect(func(v statemachine.View) error {
		all, cut, err := g.search.report().tenants(v, limit)
		for _, t := range all {
			rows = append(rows, fmt.Sprint(t.Tenant, " ", t.BlocksWaiting, t.BlocksTooLarge, t.BlocksTooFew))
		}
		truncated = cut
		return err
	}); err != nil {
		g.t.Fatal(err)
	}
	return rows, truncated
}

func TestStatusSaysWhyBlocksStay(t *testing.T) {
	g := newTestGroup(t)
	g.addSix(ordinary)
	g.add("bolt", 1, 4)
	g.add("cart", 1, 2)
	g.passes(true)
	early := g.search.report().totals.Hindrance
	g.merges(conditions{now: now.Add(slotWait), enabled: true})
	if late := g.search.report().totals.Hindrance; early != "" || !strings.HasPrefix(late, "no spare slot") {
		t.Errorf("the hindrance is %q, and without a worker %q", early, late)
	}
	if rows, truncated := g.tenants(3); fmt.Sprint(rows) != "[acme 0 6 0 bolt 4 0 0 cart 0 0 2]" || truncated {
		t.Errorf("the tenants are %q", rows)
	}
}

func TestStatusCountsExpiringBlocks(t *testing.T) {
	g := newTestGroup(t)
	g.addSix(nil)
	got := g.merges(conditions{now: now, enabled: true, periods: retention.Periods{Default: 30 * time.Hour}})
	if status := g.search.report().totals; got != noMerge || status.BlocksExpiring != 6 {
		t.Errorf("the merges are %s; %v", got, status)
	}
}

func TestStatusKeepsTheLargestTenants(t *testing.T) {
	g := newTestGroup(t)
	var all unmerged
	for tenant := range 2 * tenantsKept {
		all.of(fmt.Sprint(tenant)).BlocksTooFew = 2
	}
	all.of("giant").BlocksWaiting = 9
	counted, err := all.sum(g.search.tenantsKept())
	g.search.partitions[0] = &partition{last: &scan{counts: counted}}
	rows, _ := g.tenants(3 * tenantsKept)
	status := g.search.report().totals
	if len(rows) != tenantsKept || rows[0] != "giant 9 0 0" || !status.TenantsTruncated || status.BlocksTooFew != 4*tenantsKept {
		t.Errorf("%d tenants, first %s; %v, %v", len(rows), rows[0], status, err)
	}
}

// A month's partitions keep thousands of tenants each. Those of a year keep fewer, so that they take no more memory together.
func TestLongRetentionKeepsFewerTenants(t *testing.T) {
	for days, want := range map[uint64]int{1: tenantsKept, 32: 4096, 365: 359, 3650: 256} {
		s := &search{partitions: map[uint64]*partition{}}
		for start := range 4 * days {
			s.partitions[start] = &partition{}
		}
		if got := s.tenantsKept(); got != want {
			t.Errorf("%d days: %d tenants, want %d", days, got, want)
		}
	}
}
