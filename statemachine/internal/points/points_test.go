package points_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/internal/points"
)

// A Set gives the same results as checking each span.
func TestAgainstSpans(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	keyspaces := []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM}
	var tenants []string
	edges := []uint64{0, 1, 2, math.MaxUint64 - 1, math.MaxUint64}
	for i := range 30 {
		tenants = append(tenants, fmt.Sprint("tenant-", i))
		lo, hi := clusterv1.TenantSpan(tenants[i])
		edges = append(edges, lo-1, lo, lo+1, hi-1, hi, random.Uint64())
	}
	edge := func() uint64 { return edges[random.IntN(len(edges))] }
	held, free := 0, 0
	for range 2000 {
		spans := make([]*clusterv1.RangeRef, random.IntN(8))
		for i := range spans {
			lo, hi := edge(), edge()
			for lo > hi-1 { // retry until the span is valid
				lo, hi = edge(), edge()
			}
			spans[i] = &clusterv1.RangeRef{Keyspace: keyspaces[random.IntN(2)], Lo: lo, Hi: hi}
		}
		set := points.Of(spans)
		for _, keyspace := range keyspaces {
			for _, point := range edges {
				want := slices.ContainsFunc(spans, func(s *clusterv1.RangeRef) bool { return s.GetKeyspace() == keyspace && s.Contains(point) })
				if got := set.Has(keyspace, point); got != want {
					t.Fatalf("%v: point %x of %v: %v", spans, point, keyspace, got)
				}
			}
		}
		for _, tenant := range tenants {
			lo, hi := clusterv1.TenantSpan(tenant)
			want := slices.ContainsFunc(spans, func(s *clusterv1.RangeRef) bool {
				return s.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT && s.GetLo() <= hi-1 && lo <= s.GetHi()-1
			})
			if got := set.MayHold(clusterv1.Keyspace_KEYSPACE_TENANT, tenant); got != want {
				t.Fatalf("%v: tenant %q: %v", spans, tenant, got)
			}
			if want {
				held++
			} else {
				free++
			}
		}
	}
	if held == 0 || free == 0 {
		t.Errorf("tenants were within spans %d times, and outside %d times", held, free)
	}
}
