package index_test

import (
	"context"
	"fmt"
	"math"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
)

// countingContext counts how often it is checked for cancellation.
type countingContext struct {
	context.Context
	looks int
}

func (c *countingContext) Err() error {
	c.looks++
	return c.Context.Err()
}

// A query must look up each tenant once per keyspace, however many spans it covers. Each lookup checks the context once, so the
// test counts those checks.
func TestTenantsAreLookedUpOnceForAllSpans(t *testing.T) {
	const tenants, pieces = 50, 64
	s := newStore(t, 1<<20)
	s.change(t, func(w *index.Writer) error {
		for n := range tenants {
			block := numbered(n)
			block.StringTable[block.Datasets[0].Tenant] = fmt.Sprint("tenant-", n)
			if _, err := addTo(w, block, 1); err != nil {
				return err
			}
		}
		return nil
	})
	ask := index.Query{Time: index.Bounds{Min: math.MinInt64, Max: math.MaxInt64}}
	for n := range tenants {
		ask.Tenants = append(ask.Tenants, fmt.Sprint("tenant-", n))
	}
	for n := range uint64(pieces) {
		const size = math.MaxUint64/pieces + 1
		for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.Keyspace_KEYSPACE_TENANT} {
			ask.Spans = append(ask.Spans, &clusterv1.RangeRef{Keyspace: keyspace, Lo: n * size, Hi: (n + 1) * size})
		}
	}
	ctx := &countingContext{Context: t.Context()}
	if err := s.View(func(tx *kv.Tx) error {
		answer, err := index.NewReader(tx, s.cache).Blocks(ctx, ask)
		if len(answer.GetBlocks()) != tenants {
			t.Errorf("%d blocks, want %d", len(answer.GetBlocks()), tenants)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if most := 2*tenants + 20; ctx.looks > most {
		t.Errorf("%d looks at the context for %d tenants, at most %d are expected", ctx.looks, tenants, most)
	}
}
