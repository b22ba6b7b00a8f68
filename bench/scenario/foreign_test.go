package scenario_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/scenario"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// GetTenants omits the tenants that have only segments, as Pyroscope's metastore does.
func (f *fake) GetTenants(context.Context, *metastorev1.GetTenantsRequest) (*metastorev1.GetTenantsResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	response := &metastorev1.GetTenantsResponse{}
	for _, block := range f.blocks {
		if tenant := block.TenantName(); tenant != "" && !slices.Contains(response.TenantIds, tenant) {
			response.TenantIds = append(response.TenantIds, tenant)
		}
	}
	return response, nil
}

func unmarkedID(at int64) string {
	id := ulid.MustNew(uint64(at), nil)
	id[len(id)-1] = 1
	return id.String()
}

func realBlock(tenant string, level uint32, at int64) *metastorev1.BlockMeta {
	return &metastorev1.BlockMeta{
		Id: unmarkedID(at), Tenant: int32(min(level, 1)), Shard: 1, CompactionLevel: level, MinTime: at, MaxTime: at,
		MetadataOffset: 100, Size: 1100, StringTable: []string{"", tenant, "cart", generate.LabelService},
		Datasets: []*metastorev1.Dataset{{
			Tenant: 1, Name: 2, MinTime: at, MaxTime: at, Size: 100,
			TableOfContents: []uint64{0, 30, 60}, Labels: []int32{1, 3, 2},
		}},
	}
}

func loadedFake(t *testing.T, b bug, s generate.Settings) (*scenario.Session, *generate.Generator, *fake) {
	session, g, f := newFake(t, b, s)
	if _, err := session.Load(t.Context(), g.Settings().Blocks, pace.Options{Callers: 1}); err != nil {
		t.Fatal(err)
	}
	return session, g, f
}

func compactBriefly(t *testing.T, session *scenario.Session) error {
	options := scenario.CompactOptions{Slots: 4, Quiet: 10 * time.Millisecond}
	_, _, err := session.Compact(t.Context(), options, pace.Options{Callers: 1})
	return err
}

// This tests the invariant real-targets-are-refused.
func TestRealTargetIsRefused(t *testing.T) {
	session, g, f := loadedFake(t, none, generate.Settings{Shape: generate.Real, Blocks: 200, Tenants: 3})
	segments := slices.Clone(f.blocks)
	if err := compactBriefly(t, session); err != nil {
		t.Fatal(err)
	}
	const day = 24 * 3600 * 1000
	for name, generated := range map[string][]*metastorev1.BlockMeta{"empty": nil, "loaded": segments, "compacted": f.blocks} {
		f.blocks = generated
		if err := session.CheckDisposable(t.Context()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for _, tenant := range []string{"shop", "anonymous", g.Tenants()[0]} {
			for _, block := range []*metastorev1.BlockMeta{
				realBlock(tenant, 0, g.Begin()-day), realBlock(tenant, 0, f.end+day),
				realBlock(tenant, 3, g.Begin()-day), realBlock(tenant, 3, f.end+day),
			} {
				f.blocks = append(slices.Clip(generated), block)
				if err := session.CheckDisposable(t.Context()); !errors.Is(err, scenario.ErrForeignData) {
					t.Errorf("%s, with %v: got %v", name, block, err)
				}
			}
		}
	}
}

func TestTargetWithoutTheWorkloadHasLostNothing(t *testing.T) {
	session, g, f := loadedFake(t, none, generate.Settings{Shape: generate.Real, Blocks: 200, Tenants: 3})
	for name, test := range map[string]struct {
		blocks []*metastorev1.BlockMeta
		want   error
	}{
		"loaded":                  {f.blocks, nil},
		"the newest half is lost": {f.blocks[:100], nil},
		"empty":                   {nil, scenario.ErrNotLoaded},
		"real data":               {[]*metastorev1.BlockMeta{realBlock(g.Tenants()[0], 3, g.Block(0).GetMaxTime())}, scenario.ErrNotLoaded},
	} {
		f.blocks = test.blocks
		if err := session.CheckLoaded(t.Context()); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

// This tests the invariant foreign-jobs-never-complete.
func TestForeignJobIsNeverCompleted(t *testing.T) {
	settings := generate.Settings{Blocks: 10}
	_, g := newSession(t, none, settings)
	own, end := g.Tenants()[0], g.Settings().End
	segment, marked := realBlock(own, 0, end), realBlock(own, 0, end)
	marked.Id = ulid.MustNew(uint64(end), nil).String()
	blocks := func(tenant string, ids ...string) *metastorev1.Tombstones {
		return &metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{Tenant: tenant, Blocks: ids}}
	}
	partition := func(tenant string, start int64) *metastorev1.Tombstones {
		shard := &metastorev1.ShardTombstone{Tenant: tenant, Timestamp: start * 1e6, Duration: int64(6 * time.Hour)}
		return &metastorev1.Tombstones{Shard: shard}
	}
	for name, c := range map[string]struct {
		sources   []string
		level     uint32
		tombstone *metastorev1.Tombstones
		foreign   bool
	}{
		"generated data":               {tombstone: blocks("", g.ID(5))},
		"a result of release 0.5.0":    {tombstone: blocks(own, unmarkedID(g.At(5)))},
		"a generated partition":        {tombstone: partition(own, g.Begin())},
		"a real source":                {sources: []string{segment.Id}, foreign: true},
		"a real source with the mark":  {sources: []string{marked.Id}, foreign: true},
		"a source that is not listed":  {sources: []string{unmarkedID(end + 1)}, foreign: true},
		"a real merge":                 {sources: []string{segment.Id}, level: 3, foreign: true},
		"a real segment's tombstone":   {tombstone: blocks("", g.ID(5), unmarkedID(g.At(5))), foreign: true},
		"a namesake's tombstone":       {tombstone: blocks(own, unmarkedID(g.At(5)-1)), foreign: true},
		"another tenant's partition":   {tombstone: partition("shop", g.Begin()), foreign: true},
		"a later partition's segments": {tombstone: partition("", end), foreign: true},
	} {
		session, _, f := loadedFake(t, stalled, settings)
		first := f.blocks[0]
		f.blocks = append(f.blocks, segment, marked)
		f.jobs = []*metastorev1.CompactionJob{{
			Name: name, CompactionLevel: c.level, SourceBlocks: append(c.sources, first.Id),
			Tombstones: []*metastorev1.Tombstones{c.tombstone},
		}}
		err := compactBriefly(t, session)
		f.mu.Lock()
		if kept := slices.Contains(f.blocks, first); kept != c.foreign || errors.Is(err, scenario.ErrForeignData) != c.foreign {
			t.Errorf("%s: the source is kept: %t; error: %v", name, kept, err)
		}
		f.mu.Unlock()
	}
}

func TestForeignJobStopsTheWriters(t *testing.T) {
	session, _, f := loadedFake(t, stalled, generate.Settings{Shape: generate.Sparse, Tenants: 2, Days: 0.1})
	f.jobs = []*metastorev1.CompactionJob{{Name: "real", SourceBlocks: []string{unmarkedID(f.end)}}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := session.Frontend(ctx, scenario.FrontendOptions{
		Kinds: scenario.FrontendKinds()[:1], Queries: 1, AddRate: 10, Pace: pace.Options{Callers: 1, Duration: time.Hour},
	})
	if !errors.Is(err, scenario.ErrForeignData) || ctx.Err() != nil {
		t.Errorf("got %v; the test's timeout: %v", err, ctx.Err())
	}
}
