package statemachine_test

import (
	"fmt"
	"maps"
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// usage reads all pages, and returns blocks, bytes and recent bytes by service and day.
func (r *replica) usage(by nodev1.Breakdown, shards int, now time.Time) (rows map[string][3]uint64, pages int) {
	r.t.Helper()
	rows = map[string][3]uint64{}
	for request := (&nodev1.TenantSizesRequest{By: by}); pages == 0 || request.Lo != 0; pages++ {
		r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			page, err := v.Usage(r.t.Context(), request, shards, now)
			want(r.t, page.GetPartial(), false)
			for _, size := range page.GetTenants() {
				key := fmt.Sprintf("%s/%s/%d", size.Tenant, size.Service, size.Day)
				rows[key] = [3]uint64{rows[key][0] + size.Blocks, rows[key][1] + size.ObjectBytes, rows[key][2] + size.RecentBytes}
			}
			request.Lo = page.GetNext()
			return err
		}})
	}
	return rows, pages
}

// TestUsage tests the invariant services-add-up, for indexed and unindexed blocks, and for any size of pages.
func TestUsage(t *testing.T) {
	const checkout, other = 2, 10
	block := func(shard uint32, partition uint64, datasets ...[2]int32) *metastorev1.BlockMeta {
		b := tenantBlock(shard, 1, partition*partitionMillis+uint64(shard))
		b.Datasets = nil
		for _, d := range datasets {
			b.Datasets = append(b.Datasets, &metastorev1.Dataset{Tenant: 1, Name: d[0], Size: uint64(d[1]), MinTime: 1000, MaxTime: 2000})
		}
		return b
	}
	// Each object has 100 bytes. One block has a service twice, and the datasets of another claim more than its object has.
	blocks := []*metastorev1.BlockMeta{
		block(1, 4, [2]int32{checkout, 30}, [2]int32{other, 20}, [2]int32{checkout, 10}, [2]int32{0, 25}),
		block(2, 7, [2]int32{checkout, 90}, [2]int32{other, 90}),
		block(3, 8, [2]int32{other, 99}),
	}
	indexed, unindexed := claimed(t), claimed(t)
	for _, b := range blocks {
		indexed.apply(addCommand(b))
		unindexed.acceptUnindexed(b)
	}
	indexed.apply(addCommand(newBlock(tenantBlock(1, 0, 8*partitionMillis).Id))) // a segment
	want(t, indexed.unindexed(), 0)
	want(t, unindexed.unindexed(), 3)
	now := time.UnixMilli(8 * partitionMillis)
	for by, expected := range map[nodev1.Breakdown]map[string][3]uint64{
		nodev1.Breakdown_BREAKDOWN_TENANT:  {"acme//0": {3, 300, 200}},
		nodev1.Breakdown_BREAKDOWN_DAY:     {"acme//86400": {2, 200, 100}, "acme//172800": {1, 100, 100}},
		nodev1.Breakdown_BREAKDOWN_SERVICE: {"acme/checkout/0": {2, 130, 90}, "acme/other/0": {3, 129, 109}, "acme//0": {3, 41, 1}},
	} {
		for _, c := range []struct {
			replica       *replica
			shards, pages int
		}{{indexed, 100, 1}, {indexed, 1, 3}, {unindexed, 1, 1}} {
			if rows, pages := c.replica.usage(by, c.shards, now); !maps.Equal(rows, expected) || pages != c.pages {
				t.Errorf("%s: %v in %d pages, want %v in %d", by, rows, pages, expected, c.pages)
			}
		}
	}
}

func TestUsageOfOtherRangesIsPartial(t *testing.T) {
	r := filled(t, tenantBlock(1, 2, partitionMillis))
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		v.Ranges = nil // as after a move, while the rows are not purged yet
		page, err := v.Usage(t.Context(), &nodev1.TenantSizesRequest{}, 100, time.Now())
		want(t, page.GetPartial(), true)
		want(t, len(page.GetTenants()), 0)
		return err
	}})
}
