package generate_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/internal/check"
)

func withDefaults(s generate.Settings) generate.Settings {
	return s.WithDefaults(time.Date(2026, 11, 20, 0, 0, 0, 0, time.UTC))
}

// Scaling the days or the tenants keeps the number of blocks that a tenant gets in a day.
func TestDeploymentSizes(t *testing.T) {
	for _, c := range []struct {
		settings     generate.Settings
		history, day uint64
	}{
		{generate.Settings{Shape: generate.Dense}, 250_992, 996},
		{generate.Settings{Shape: generate.Dense, Days: 2}, 71_712, 996},
		{generate.Settings{Shape: generate.Sparse}, 1_008_000, 180},
		{generate.Settings{Shape: generate.Sparse, Tenants: 2000}, 10_080_000, 180},
	} {
		g, err := generate.New(withDefaults(c.settings))
		if err != nil {
			t.Fatal(err)
		}
		history, end := g.History()
		day := g.Blocks(&check.Query{
			Tenants: g.Tenants()[7:8], From: end - (24 * time.Hour).Milliseconds(), To: end,
			Matchers: []check.Matcher{{Name: generate.LabelIndex, Value: generate.ValueIndex}},
		}, history).Count
		// Each of the 12 shards may have one more block, which overlaps the start of the day.
		if history != c.history || day < c.day || day > c.day+24 {
			t.Errorf("%+v: %d blocks of level 3, and %d in a tenant's day; want %d and about %d", c.settings, history, day, c.history, c.day)
		}
	}
}

// The checks of responses rely on these properties of a deployment's blocks.
func TestDeploymentBlocks(t *testing.T) {
	g, err := generate.New(withDefaults(generate.Settings{Shape: generate.Sparse, Days: 0.5, Tenants: 7}))
	if err != nil {
		t.Fatal(err)
	}
	history, end := g.History()
	last, shards, levels := g.Settings().Blocks+100, map[[2]string]uint32{}, map[uint32]bool{}
	q := &check.Query{Tenants: g.Tenants()[3:4], From: end - 3_600_000, To: g.Settings().End + 50}
	var scanned check.Digest
	for i := range last {
		b := g.Block(i)
		levels[b.GetCompactionLevel()] = true
		old := i < history
		if b.GetCompactionLevel() == 3 != old || b.GetMinTime() < end != old || b.GetMaxTime() < end != old || g.At(i+1) < g.At(i) {
			t.Fatalf("block %d of a history of %d blocks until %d: %v", i, history, end, b)
		}
		for _, d := range b.GetDatasets() {
			service := [2]string{b.StringAt(d.GetTenant()), b.StringAt(d.GetName())}
			if shard, seen := shards[service]; seen && d.GetName() != 0 && shard != b.GetShard() {
				t.Fatalf("%v is in the shards %d and %d", service, shard, b.GetShard())
			}
			shards[service] = b.GetShard()
		}
		if found := q.Select(b); found != nil {
			scanned.Add(check.NewHasher().Block(found))
		}
	}
	if len(levels) != 4 || len(shards) != 7*21 {
		t.Errorf("%d levels and %d datasets, want 4 levels, and 20 services and an index for each of 7 tenants", len(levels), len(shards))
	}
	if got := g.Blocks(q, last); got != scanned || got.Count == 0 {
		t.Errorf("the expected response is %v, but a scan of all blocks gives %v", got, scanned)
	}
}

func TestReleasesChangeALabel(t *testing.T) {
	for releases, want := range map[int]int{0: 0, 1: 2, 4: 8} {
		g, err := generate.New(withDefaults(generate.Settings{Shape: generate.Sparse, Days: 2, Tenants: 2, Releases: releases}))
		if err != nil {
			t.Fatal(err)
		}
		q := check.Query{Tenants: g.Tenants()[:1], From: g.Begin(), To: g.Settings().End, Labels: []string{"version"},
			Matchers: []check.Matcher{{Name: generate.LabelService, Value: g.Services()[0]}}}
		// Young blocks have no version, which counts as one more value.
		if got := int(g.Labels(q, g.Settings().Blocks).Digest().Count) - 1; got != want {
			t.Errorf("%d releases a day gave %d versions in two days, want %d", releases, got, want)
		}
	}
}

func TestInvalidDeployments(t *testing.T) {
	for want, s := range map[string]generate.Settings{
		"days is 0.01":       {Shape: generate.Dense, Days: 0.01},
		"tenant-shards is 1": {Shape: generate.Dense, TenantShards: 1},
		"places its tenants": {Shape: generate.Large, LargeTenant: 0.5},
		"releases needs":     {Releases: 1, Blocks: 10},
		"at least 4048":      {Shape: generate.Dense, Blocks: 4047},
	} {
		if err := withDefaults(s).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", s, err, want)
		}
	}
}

// In one round of sends, each service of the shape large is in exactly one segment, and in the shard that has its history.
func TestLargeFollowsItsSenders(t *testing.T) {
	for shards, tenants := range map[int]int{0: 2000, 4: 250} {
		g, err := generate.New(withDefaults(generate.Settings{Shape: generate.Large, Shards: shards, Days: 0.25}))
		if err != nil {
			t.Fatal(err)
		}
		places := func(first, last uint64) map[[2]string][]uint32 {
			found := map[[2]string][]uint32{}
			for i := first; i < last; i++ {
				b := g.Block(i)
				for _, d := range b.GetDatasets() {
					if service := [2]string{b.StringAt(d.GetTenant()), b.StringAt(d.GetName())}; service[1] != "" {
						found[service] = append(found[service], b.GetShard())
					}
				}
			}
			return found
		}
		s := g.Settings()
		history, _ := g.History()
		sent := places(s.Blocks, s.Blocks+30*uint64(s.Shards))
		if s.Tenants != tenants || !reflect.DeepEqual(sent, places(0, history)) {
			t.Errorf("%d tenants; a round of sends has %d services, and the history others", s.Tenants, len(sent))
		}
		largest, smallest := len(g.ServicesOf(0)), len(g.ServicesOf(tenants-1))
		if mean := float64(len(sent)) / float64(tenants); mean < 9.9 || mean > 10.1 || largest < 40*smallest {
			t.Errorf("tenants have %d to %d services, and %.1f on average", smallest, largest, mean)
		}
	}
}
