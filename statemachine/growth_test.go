package statemachine_test

import (
	"fmt"
	"io"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/boltrows"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// The tests in this file count the rows that an operation reads, at two sizes of the data that it does not need.

type countedStore struct {
	rowstore.Store
	rows *atomic.Int64
}

func (s countedStore) View(n rowstore.Namespace) (rowstore.View, error) {
	v, err := s.Store.View(n)
	return countedView{v, s.rows}, err
}

func (s countedStore) Begin(n rowstore.Namespace) (rowstore.Writer, error) {
	w, err := s.Store.Begin(n)
	return countedWriter{w, s.rows}, err
}

type countedWriter struct {
	rowstore.Writer
	rows *atomic.Int64
}

func (w countedWriter) Get(key []byte) ([]byte, io.Closer, bool, error) {
	return countedView{w.Writer, w.rows}.Get(key)
}

func (w countedWriter) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	return countedView{w.Writer, w.rows}.Iterate(lower, upper)
}

type countedView struct {
	rowstore.View
	rows *atomic.Int64
}

func (v countedView) Get(key []byte) ([]byte, io.Closer, bool, error) {
	v.rows.Add(1)
	return v.View.Get(key)
}

func (v countedView) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	it, err := v.View.Iterate(lower, upper)
	return countedIterator{it, v.rows}, err
}

type countedIterator struct {
	rowstore.Iterator
	rows *atomic.Int64
}

func (it countedIterator) Next() bool {
	it.rows.Add(1)
	return it.Iterator.Next()
}

func (it countedIterator) SeekGE(key []byte) bool {
	it.rows.Add(1)
	return it.Iterator.SeekGE(key)
}

type countedGroup struct {
	t       *testing.T
	machine *statemachine.Machine
	db      *kv.DB
	cache   *statemachine.Cache
	applied uint64
	rows    atomic.Int64
}

func newCountedGroup(t *testing.T) *countedGroup {
	g, dir := &countedGroup{t: t}, t.TempDir()
	rows, err := boltrows.Open(dir, boltrows.Options{MapBytes: 256 << 20})
	if err != nil {
		t.Fatal(err)
	}
	engine, err := kv.EngineOver(countedStore{rows, &g.rows}, dir, kv.EngineOptions{Durability: kv.NoWAL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	g.db = kvtest.Of(t, engine, group)
	g.cache = statemachine.NewCache(64 << 20)
	g.machine = statemachine.NewData(g.db, g.cache)
	g.apply(1, func(int) *raftlogv1.Command { return initCommand() })
	return g
}

// apply applies n commands as one entry.
func (g *countedGroup) apply(n int, nth func(int) *raftlogv1.Command) {
	entry, results := &raftlogv1.Entry{}, &raftlogv1.Results{}
	for i := range n {
		entry.Commands = append(entry.Commands, nth(i))
	}
	encoded, _ := entry.MarshalVT()
	g.applied++
	applied, err := g.machine.Update([]sm.Entry{{Index: g.applied, Cmd: encoded}})
	if err != nil || results.UnmarshalVT(applied[0].Result.Data) != nil {
		g.t.Fatal(err)
	}
	for _, result := range results.Results {
		wantStatus(g.t, result, raftlogv1.Result_STATUS_OK)
	}
}

func (g *countedGroup) lookup(q statemachine.Query) any {
	response, err := g.machine.Lookup(q)
	if err != nil {
		g.t.Error(err)
	}
	return response
}

// serviceBlock returns a block with one service of the tenant acme.
func serviceBlock(at int64, shard, level int, service string) *metastorev1.BlockMeta {
	return &metastorev1.BlockMeta{
		Id: ulid.MustNew(uint64(at), ulid.DefaultEntropy()).String(), Shard: uint32(shard + 1), CompactionLevel: uint32(level),
		Tenant: int32(min(level, 1)), MinTime: at, MaxTime: at, StringTable: []string{"", "acme", "service_name", service},
		Datasets: []*metastorev1.Dataset{{Tenant: 1, Name: 3, MinTime: at, MaxTime: at, Labels: []int32{1, 2, 3}}},
	}
}

func serviceQuery(t *testing.T, service string, end int64) statemachine.QueryBlocks {
	matcher := labels.MustNewMatcher(labels.MatchEqual, "service_name", service)
	return statemachine.QueryBlocks{Context: t.Context(), Ranges: wholeSpans(), Tenants: []string{"acme"}, End: end, Matchers: []*labels.Matcher{matcher}}
}

func wantSameRows(t *testing.T, rowsAt func(size int) int64) {
	if small, large := rowsAt(40), rowsAt(400); large > small+small/4 {
		t.Errorf("%d rows are read at the size 40, and %d at 400", small, large)
	}
}

const someTime = 1_900_000_000_000

func TestWideTenantsDoNotPayForEachShard(t *testing.T) {
	wantSameRows(t, func(shards int) int64 {
		g := newCountedGroup(t)
		g.apply(shards, func(i int) *raftlogv1.Command { return addCommand(serviceBlock(someTime, i, 3, fmt.Sprint("s", i))) })
		g.apply(shards, func(i int) *raftlogv1.Command {
			transfer := &raftlogv1.OutgoingTransfer{
				Stream: uint32(i + 1), Tenant: "acme", Incarnation: 1, Number: 1,
				Blocks: []*metastorev1.BlockMeta{serviceBlock(someTime+1, i, 1, fmt.Sprint("s", i))},
			}
			accept := command(raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS, &raftlogv1.AcceptTransfers{Transfers: []*raftlogv1.OutgoingTransfer{transfer}})
			accept.Range = wholeSpans()[0]
			return accept
		})
		for round := range 3 {
			now := int64(someTime + 10 + round)
			g.apply(shards, func(i int) *raftlogv1.Command { return addCommand(serviceBlock(now, i, 0, fmt.Sprint("s", i))) })
			g.rows.Store(0)
			found := g.lookup(serviceQuery(t, "s7", now)).(*nodev1.QueryBlocksResponse)
			none := g.lookup(serviceQuery(t, "s7", 5)).(*nodev1.QueryBlocksResponse)
			stats := g.lookup(statemachine.TenantStats{Context: t.Context(), Ranges: wholeSpans(), Tenant: "acme"}).(*nodev1.TenantStatsResponse)
			if len(found.Blocks) != 3+round || len(none.Blocks) != 0 || len(none.Watermarks.Accepted) != shards || stats.Stats.NewestProfileTime != now {
				t.Fatalf("round %d: %d and %d blocks, %v", round, len(found.Blocks), len(none.Blocks), stats.Stats)
			}
		}
		return g.rows.Load()
	})
}

// Readers of older and newer snapshots share an outline. Each must get exactly what its own snapshot holds.
func TestOutlinesUnderConcurrentUpdates(t *testing.T) {
	g := &countedGroup{t: t, machine: statemachine.NewData(kvtest.DB(t, group), statemachine.NewCache(8<<20))}
	g.machine.OutlineAll()
	g.apply(1, func(int) *raftlogv1.Command { return initCommand() })
	add := func() {
		n := int(g.applied + 1)
		g.apply(1, func(int) *raftlogv1.Command {
			return addCommand(serviceBlock(someTime+int64(n)*1e6, n%3, n%2*3, fmt.Sprint(n)))
		})
	}
	check := func(meanwhile func()) {
		g.lookup(statemachine.Together(func(lookup func(statemachine.Query) (any, error)) (any, error) {
			meanwhile()
			status, _ := lookup(statemachine.ReadStatus{})
			n := int64(status.(statemachine.Status).Applied)
			found, _ := lookup(serviceQuery(t, fmt.Sprint(n), math.MaxInt64))
			stats, err := lookup(statemachine.TenantStats{Context: t.Context(), Ranges: wholeSpans(), Tenant: "acme"})
			if len(found.(*nodev1.QueryBlocksResponse).GetBlocks()) != 1 || stats.(*nodev1.TenantStatsResponse).GetStats().GetNewestProfileTime() != someTime+n*1e6 {
				t.Errorf("at entry %d: %v, %v", n, found, stats)
			}
			return nil, err
		}))
	}
	add()
	var others sync.WaitGroup
	defer others.Wait()
	for range 100 {
		others.Go(func() { check(func() {}) })
		check(func() {
			add()
			check(add)
		})
	}
}

func TestOldDeletionsCostNothing(t *testing.T) {
	wantSameRows(t, func(deleted int) int64 {
		g := newCountedGroup(t)
		deletion := func(i int) *raftlogv1.Command {
			c := command(raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: fmt.Sprint(i), Until: uint64(1000 + i)})
			c.Range = wholeSpans()[1]
			return c
		}
		g.apply(deleted, deletion)
		segment := serviceBlock(someTime, 0, 0, "s")
		g.apply(1, func(int) *raftlogv1.Command { return addCommand(segment) })
		g.rows.Store(0)
		g.apply(1, func(int) *raftlogv1.Command { return deletion(-1) })
		found := g.lookup(statemachine.GetBlocks{Context: t.Context(), Range: wholeSpans()[1], Shard: 1, IDs: []ulid.ULID{ulid.MustParse(segment.Id)}})
		g.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			cutoffs, err := v.CutoffsOf("")
			last, _ := v.LastDeletion()
			version, _ := v.DeletionsVersion()
			if len(found.([][]byte)) != 1 || len(cutoffs) != deleted+1 || cutoffs[0] != 999 || last != int64(deleted) || version != g.applied {
				t.Errorf("%d cutoffs of version %d, the last at %d", len(cutoffs), version, last)
			}
			return err
		}})
		return g.rows.Load()
	})
}

func TestSampledSizesReadAPart(t *testing.T) {
	const partitions = 20 * 17
	g := newCountedGroup(t)
	g.apply(2*partitions, func(i int) *raftlogv1.Command {
		return addCommand(serviceBlock(someTime+int64(i/2)*index.PartitionSeconds*1000, i%2, 3, "s"))
	})
	g.apply(4, func(i int) *raftlogv1.Command { // A new tenant is counted exactly.
		return addCommand(serviceBlock(someTime+int64(partitions-1-i)*index.PartitionSeconds*1000, 2, 3, "s"))
	})
	rowsAt := func(oneIn uint64) int64 {
		g.rows.Store(0)
		g.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			var sum uint64
			_, err := v.Index.SampledSizes(v.Ranges[0], nil, math.MaxInt, oneIn, func(_, blocks, _ uint64) { sum += blocks })
			if sum != 2*partitions+4 {
				t.Errorf("one partition in %d gives %d blocks", oneIn, sum)
			}
			return err
		}})
		return g.rows.Load()
	}
	if sampled, all := rowsAt(17), rowsAt(1); sampled > all/8 {
		t.Errorf("the sample reads %d rows, and the full count %d", sampled, all)
	}
}

// This tests the invariant only-queried-shards-stay.
func TestOnlyQueriedShardsStayCached(t *testing.T) {
	cachedAfter := func(partitions int) int {
		g := newCountedGroup(t)
		query := func() { g.lookup(serviceQuery(t, "s", someTime)) }
		g.apply(1, func(int) *raftlogv1.Command { return addCommand(serviceBlock(someTime, 0, 3, "s")) })
		query()
		var ids []ulid.ULID
		g.apply(partitions, func(i int) *raftlogv1.Command {
			block := serviceBlock(someTime+int64(1+i)*index.PartitionSeconds*1000, 0, 3, "s")
			ids = append(ids, ulid.MustParse(block.Id))
			return addCommand(block)
		})
		g.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			return v.Index.Entries(t.Context(), "acme", 1, ids, nil, func([]byte) error { return nil })
		}})
		cached := g.cache.Bytes()
		if query(); g.cache.Bytes() != cached {
			t.Errorf("a load of %d partitions has evicted the queried shard", partitions)
		}
		return cached
	}
	if few, many := cachedAfter(10), cachedAfter(100); few != many {
		t.Errorf("the cache has %d bytes after 10 partitions, and %d after 100", few, many)
	}
}

func TestSizeOfATenantSkipsIdleTenants(t *testing.T) {
	wantSameRows(t, func(idle int) int64 {
		g := newCountedGroup(t)
		g.apply(1+idle, func(i int) *raftlogv1.Command {
			transfer := &raftlogv1.OutgoingTransfer{Stream: 1, Incarnation: 1, Tenant: fmt.Sprint(i), Number: 1}
			if i == 0 {
				transfer.Tenant = "acme"
				transfer.Blocks = append(transfer.Blocks, serviceBlock(someTime, 0, 1, "s"))
			}
			command := acceptCommand(transfer)
			command.Kind = raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS
			return command
		})
		g.rows.Store(0)
		g.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			lo, hi := clusterv1.TenantSpan("acme")
			if found := maps.Collect(v.UnindexedBetween(t.Context(), lo, hi)); len(found) != 1 {
				t.Errorf("found %v", found)
			}
			return nil
		}})
		return g.rows.Load()
	})
}
