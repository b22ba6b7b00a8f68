package usage_test

import (
	"maps"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestTenantsRequestsAddUp(t *testing.T) {
	group := func(all float64, parts map[string]float64) *adminv1.GroupCompaction {
		return &adminv1.GroupCompaction{Status: &nodev1.CompactionStatusResponse{ObjectsPerSecond: &all, ObjectsByTenant: parts}}
	}
	// The second group has forgotten half of its tenants, and the third is idle.
	groups := []*adminv1.GroupCompaction{
		group(3, map[string]float64{"a": 1, "b": 2}), group(8, map[string]float64{"a": 3, "c": 1}), group(0, map[string]float64{"d": 0}),
	}
	if got := usage.ObjectsByTenant(groups); !maps.Equal(got, map[string]float64{"a": 7, "b": 2, "c": 2}) {
		t.Errorf("the parts are %v", got)
	}
}

func TestSettled(t *testing.T) {
	const day, hour = 24 * time.Hour, time.Hour
	now := time.Date(2027, 1, 1, 14, 0, 0, 0, time.UTC) // The recent partitions began 20 hours ago.
	for name, test := range map[string]struct {
		recent, limit uint64
		period, age   time.Duration
		want          uint64
		outlook       usage.Outlook
	}{
		"steady":                     {10, 0, 30 * day, 9 * day, 360, usage.Settles},
		"new":                        {10, 0, 30 * day, hour, 7200, usage.Settles},
		"too new":                    {10, 0, 30 * day, time.Minute, 0, usage.Unknown},
		"with a lower limit":         {10, 100, 30 * day, 9 * day, 100, usage.Settles},
		"with a higher limit":        {10, 999, 30 * day, 9 * day, 360, usage.Settles},
		"silent":                     {0, 0, 30 * day, 9 * day, 0, usage.Settles},
		"kept forever":               {10, 0, 0, 9 * day, 0, usage.Grows},
		"kept forever, with a limit": {10, 999, 0, 9 * day, 999, usage.Settles},
		"kept forever, and silent":   {0, 999, 0, 9 * day, 50, usage.Settles},
		"without a known period":     {10, 100, -1, 9 * day, 0, usage.Unknown},
	} {
		size := &nodev1.TenantSize{ObjectBytes: 50, RecentBytes: test.recent, SizeLimit: test.limit}
		if test.period >= 0 {
			size.Retention = new(int64(test.period))
		}
		if got, outlook := usage.Settled(size, now.Add(-test.age), now); got != test.want || outlook != test.outlook {
			t.Errorf("%s: %s at %d, want %s at %d", name, outlook, got, test.outlook, test.want)
		}
	}
}
