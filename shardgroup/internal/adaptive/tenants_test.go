package adaptive

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/planner/adaptive"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func (c *fakeCluster) Settings() *clusterv1.Settings {
	c.mu.Lock()
	defer c.mu.Unlock()
	return &clusterv1.Settings{FewerObjects: c.fewer, ShardServices: c.shardServices}
}

// This tests the invariant tenant-shards-follow-load.
func TestTenantShardsFollowLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, bucket := newFakeCluster("a"), newBucket()
		m := c.takeOver(t, Options{Bucket: bucket}, 0)
		defer func() { m.end() }()
		failOver := func() {
			m.end()
			m = c.takeOver(t, Options{Bucket: bucket}, 0)
		}
		// expect sends KiB/s over 32 services, and compares the successive limits in the bucket.
		expect := func(what string, kib int, length time.Duration, want, reason string) {
			t.Helper()
			var limits []uint64
			for range length / interval {
				for service := range min(32, 32*kib) {
					c.add("a", 8, "w", fmt.Sprintf("acme/s%d=%d", service, kib*1024*15/32))
				}
				time.Sleep(interval)
				synctest.Wait()
				for _, rule := range bucket.rules(t).Datasets {
					limits = append(limits, rule.TenantShardLimit)
				}
			}
			described := fmt.Sprint(m.Describe(&nodev1.DescribePlacementRequest{Limit: 1}))
			if got := fmt.Sprint(slices.Compact(limits)); got != want || !strings.Contains(described, reason) {
				t.Fatalf("%s: the limits are %s, want %s and %q in %s", what, got, want, reason, described)
			}
		}
		c.change(func() { c.fewer = true })
		expect("a new tenant", 30, 45*time.Second, "[0]", "being measured")
		expect("many services", 30, 2*time.Minute, "[4]", "it has 32 services, and shard-services is 10")
		c.change(func() { c.shardServices = 32 })
		expect("a light tenant", 30, 5*time.Minute, "[1]",
			"its load needs that many; it sends 30 KiB/s, and a shard takes 512 KiB/s")
		expect("a hundredfold load", 3000, time.Minute, "[4 8]", "")
		expect("an outage", 0, 2*time.Hour, "[8]", "")
		expect("a slow return", 30, 10*time.Minute, "[8]", "falls slowly")
		expect("another outage", 0, time.Hour, "[8]", "")
		failOver()
		expect("a restart during the outage", 0, time.Hour, "[8]", "")
		expect("a load just below the threshold", 1900, time.Hour, "[8]", "")
		failOver()
		expect("a new leader", 30, 18*time.Minute, "[8]", "")
		expect("a light load", 30, 15*time.Minute, "[8 4]", "")
		expect("a lasting light load", 30, time.Hour, "[4 2 1]", "")
		c.change(func() { c.limits = map[string]adaptive.Override{"acme": {MinDatasetShards: new(uint64(3))}} })
		expect("wide datasets", 30, interval, "[3]", "one of its datasets")
		c.change(func() { c.limits = map[string]adaptive.Override{"acme": {TenantShards: new(uint64(2))}} })
		expect("a configured limit", 3000, time.Minute, "[2]", "configured")

		if f := Abandoned(t.Context(), bucket, time.Now()); f != nil {
			t.Errorf("new rules cause %v", f)
		}
		if f := Abandoned(t.Context(), bucket, time.Now().Add(time.Hour)); f.GetCode() != "placement-rules-old" {
			t.Errorf("old limits cause %v", f)
		}
		failOver()
		c.change(func() {
			c.limits = nil
			c.fewer = false
		})
		expect("the setting is off", 30, time.Minute, "[0]", "is off")
		if f := Abandoned(t.Context(), bucket, time.Now().Add(time.Hour)); f != nil {
			t.Errorf("old rules without limits cause %v", f)
		}
	})
}

// lightTenant has the rules of one tenant whose load needs one shard.
type lightTenant struct {
	tenants
	override adaptive.Override
}

func newLightTenant() *lightTenant {
	return &lightTenant{tenants: tenants{byName: map[string]*tenant{"acme": {shards: 1}}}}
}

// update returns the tenant's limit, given its services and the highest shard that any tenant uses.
func (l *lightTenant) update(services int, highest uint32) uint64 {
	rules := &adaptiveplacement.PlacementRules{Tenants: []*adaptiveplacement.TenantPlacement{{TenantId: "acme"}}}
	for range services {
		rules.Datasets = append(rules.Datasets, &adaptiveplacement.DatasetPlacement{DatasetShardLimit: 1})
	}
	l.seeShards([]*adaptiveplacement.ShardStats{{Id: highest}, {Id: 1}})
	settings, overrides := &clusterv1.Settings{FewerObjects: true}, map[string]adaptive.Override{"acme": l.override}
	l.limit(rules, l.updated.Add(interval), settings, 100, adaptive.DefaultLimits(), overrides)
	return rules.Datasets[0].TenantShardLimit
}

// This tests the invariant limits-keep-failover.
func TestSmallRingsKeepFailover(t *testing.T) {
	l := newLightTenant()
	for _, step := range []struct {
		what     string
		services int
		highest  uint32
		want     uint64
	}{
		{"a ring that is known to be large", 15, 5, 2},
		{"a ring of three", 15, 3, 4},
		{"the shards that the raised limit has added", 15, 6, 4},
		{"a ring that has grown", 15, 7, 2},
		{"the same ring without the added shards", 15, 5, 2},
		{"a ring of four", 15, 4, 4},
		{"one shard, which leaves out at least two", 10, 3, 1},
		{"many services", 70, 3, 8},
	} {
		if got := l.update(step.services, step.highest); got != step.want {
			t.Errorf("%s: the limit is %d, want %d", step.what, got, step.want)
		}
	}
}

func TestOccasionalServicesChangeNoLimit(t *testing.T) {
	l := newLightTenant()
	var limits []uint64
	for _, services := range []int{11, 10, 12, 10, 13, 11, 12, 10} {
		limits = append(limits, l.update(services, 12))
	}
	if got := fmt.Sprint(limits); got != "[1 1 1 1 2 2 2 1]" {
		t.Errorf("the limits are %s", got)
	}
}

func TestExplicitNoLimitWins(t *testing.T) {
	for _, override := range []adaptive.Override{{TenantShards: new(uint64)}, {IngestionTenantShards: new(uint64)}} {
		l := newLightTenant()
		l.override = override
		if got := l.update(5, 12); got != 0 {
			t.Errorf("the limit is %d", got)
		}
	}
}

func TestTenantsWithoutRulesAreBounded(t *testing.T) {
	ts := &tenants{byName: map[string]*tenant{"a": {}, "b": {}, "c": {}, "ruled": {}}}
	rules := &adaptiveplacement.PlacementRules{Tenants: []*adaptiveplacement.TenantPlacement{{TenantId: "ruled"}}}
	for _, want := range []int{3, 1} {
		ts.limit(rules, ts.updated.Add(silentMax), nil, 3, adaptive.DefaultLimits(), nil)
		if len(ts.byName) != want || ts.byName["ruled"] == nil {
			t.Errorf("the tenants are %v, want %d", ts.byName, want)
		}
	}
}
