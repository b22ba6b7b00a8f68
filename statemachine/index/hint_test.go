package index_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
)

// withService gives a block of acme an index, and one service unless that is empty.
func withService(block *metastorev1.BlockMeta, service string) {
	block.StringTable = []string{"", "acme", selector.IndexLabel, selector.IndexValue, selector.ServiceLabel, service}
	block.CreatedBy, block.MinTime, block.MaxTime = 0, 1, 2
	block.Datasets = []*metastorev1.Dataset{{Format: 1, Tenant: 1, MinTime: 1, MaxTime: 2, Labels: []int32{1, 2, 3}}}
	if service != "" {
		named := &metastorev1.Dataset{Tenant: 1, Name: 5, MinTime: 1, MaxTime: 2, Labels: []int32{1, 4, 5}}
		block.Datasets = append(block.Datasets, named)
	}
}

func askHinted(t *testing.T, r index.Reader, service string) *nodev1.QueryCost {
	t.Helper()
	matchers, err := selector.Parse(selector.Indexes)
	if err != nil {
		t.Fatal(err)
	}
	q := index.Query{Spans: whole(), Tenants: []string{"acme"}, Time: always(), Matchers: matchers, Service: service}
	response, err := r.Blocks(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	return response.Cost
}

func (s *store) read(t *testing.T, fn func(index.Reader)) {
	t.Helper()
	err := s.View(func(tx *kv.Tx) error {
		fn(index.NewReader(tx, s.cache))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Each query checks a part of a large shard. Once all are checked, a query reads only the blocks that it returns.
func TestHintReadsOnlyTheServicesBlocks(t *testing.T) {
	s := newStore(t, 1<<20)
	fill(t, s, 0, 700, func(n int, block *metastorev1.BlockMeta) { withService(block, fmt.Sprint("service-", n%100)) })
	s.read(t, func(r index.Reader) {
		for _, wantTested := range []uint64{700, 700, 7, 7} {
			if c := askHinted(t, r, "service-3"); c.BlocksReturned != 7 || c.BlocksTested != wantTested {
				t.Errorf("the query cost %v, want %d blocks tested", c, wantTested)
			}
		}
		for _, service := range []string{"nowhere", "acme"} {
			if c := askHinted(t, r, service); c.ShardsSkipped != 1 || c.BlocksTested+c.BytesLoaded != 0 {
				t.Errorf("%s, which is no service, cost %v", service, c)
			}
		}
	})
}

// The invariant unlisted-blocks-are-returned holds wherever the block lies in its shard, and whatever earlier queries
// have learnt from older or newer snapshots.
func TestUnlistedBlockIsAlwaysReturned(t *testing.T) {
	for _, unlisted := range []int{0, 5, 255, 256, 299} {
		s := newStore(t, 1<<20)
		want := func(r index.Reader, blocks uint64) {
			t.Helper()
			for range 3 {
				if c := askHinted(t, r, "nowhere"); c.BlocksReturned != blocks {
					t.Fatalf("with block %d unlisted, the query cost %v, want %d blocks", unlisted, c, blocks)
				}
			}
		}
		vary := func(n int, block *metastorev1.BlockMeta) {
			withService(block, map[bool]string{false: "cart"}[n == unlisted])
		}
		fill(t, s, 0, unlisted, vary)
		s.read(t, func(r index.Reader) { want(r, 0) })
		fill(t, s, unlisted, 300, vary)
		s.read(t, func(before index.Reader) {
			want(before, 1)
			s.change(t, func(w *index.Writer) error {
				_, _, err := removeFrom(w, numbered(unlisted), 1000)
				return err
			})
			s.read(t, func(after index.Reader) {
				want(after, 0)
				if c := askHinted(t, after, "nowhere"); c.ShardsSkipped != 1 {
					t.Errorf("after the removal of block %d, the query cost %v", unlisted, c)
				}
			})
			want(before, 1)
		})
	}
}

// A hinted query returns the same bytes whether its blocks are indexed or not, also if they hide a deleted service.
func TestDirectMatchesIndexWithHints(t *testing.T) {
	for _, unlistedEach := range []int{2, 1 << 30} {
		w := &workload{random: rand.New(rand.NewPCG(3, 25)), clock: partition, unlistedEach: unlistedEach}
		indexed, empty := newStore(t, 1<<20), newStore(t, 0)
		var encoded []index.Encoded
		indexed.change(t, func(writer *index.Writer) error {
			for range 150 {
				block := w.block()
				block.Tenant, block.FormatVersion = 1, 1
				data, err := block.MarshalVT()
				if err != nil {
					return err
				}
				encoded = append(encoded, index.Encoded{Tenant: "acme", Shard: block.Shard, Block: data})
				if _, err := addTo(writer, block, 1); err != nil {
					return err
				}
			}
			return nil
		})
		ask := func(s *store, q index.Query, outside ...index.Encoded) (blocks []string) {
			s.read(t, func(r index.Reader) {
				response, err := r.Blocks(t.Context(), q, outside...)
				if err != nil {
					t.Fatal(err)
				}
				for _, block := range response.Blocks {
					blocks = append(blocks, text(decode(t, block.Block)))
				}
			})
			return blocks
		}
		returned := 0
		for n := range 60 {
			q := w.hinted(t, index.Query{Spans: whole(), Tenants: []string{"acme", "umbrella"}[:1+n%2]})
			if n%3 == 0 {
				q.Services.Add("acme", &raftlogv1.DeletedService{Service: "svc-1", Until: 1 << 47})
			}
			want := ask(indexed, q)
			if got := ask(empty, q, encoded...); !slices.Equal(got, want) {
				t.Fatalf("%+v:\n got %q\nwant %q", q, got, want)
			}
			returned += len(want)
		}
		if returned < 200 {
			t.Errorf("the queries returned only %d blocks", returned)
		}
	}
}
