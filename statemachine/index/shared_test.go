package index_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

// addServices adds a block of the tenant acme to a partition. Each service has a dataset, and the partition is also the data's time.
func addServices(t *testing.T, s *store, partition, n int, services ...string) {
	t.Helper()
	var id ulid.ULID
	if err := id.SetTime(uint64(partition*index.PartitionSeconds*1000 + n)); err != nil {
		t.Fatal(err)
	}
	at := int64(partition)
	block := &metastorev1.BlockMeta{
		Id: id.String(), Tenant: 1, Shard: 1, CompactionLevel: 3, MinTime: at, MaxTime: at,
		StringTable: append([]string{"", "acme", "svc"}, services...),
	}
	for i := range int32(len(services)) {
		block.Datasets = append(block.Datasets, &metastorev1.Dataset{Tenant: 1, Name: 3 + i, MinTime: at, MaxTime: at, Labels: []int32{1, 2, 3 + i}})
	}
	s.change(t, func(w *index.Writer) error {
		_, err := addTo(w, block, uint64(n+1))
		return err
	})
}

func services(prefix string, count int) (names []string) {
	for n := range count {
		names = append(names, fmt.Sprint(prefix, n, strings.Repeat("-", 100)))
	}
	return names
}

// partitionsOf returns the partitions in which a query finds the service.
func partitionsOf(t *testing.T, s *store, service string) (found []int) {
	t.Helper()
	for _, block := range ask(t, s, "acme", fmt.Sprintf("{svc=%q}", service), always()).Blocks {
		found = append(found, int(index.PartitionOf(ulid.MustParse(block.Id))/index.PartitionSeconds))
	}
	return found
}

// Equal dictionaries are counted once, whether a query or the writer has built them, and until the last of them leaves the cache.
// Dictionaries that differ in one service are counted in full.
func TestEqualDictionariesAreCountedOnce(t *testing.T) {
	const partitions, count, text = 20, 100, 100 * 100
	for _, test := range []struct {
		name         string
		churn, cold  bool
		dictionaries int
	}{
		{name: "written", dictionaries: 2}, // the newest one still belongs to the writer
		{name: "loaded", cold: true, dictionaries: 1},
		{name: "changing", churn: true, cold: true, dictionaries: partitions},
	} {
		cache := index.NewCache(8 << 20)
		s, names := &store{kvtest.DB(t, 1), cache.Group()}, services("service-", count)
		for partition := range partitions {
			if test.churn {
				names[1] = services(fmt.Sprint("release-", partition), 1)[0]
			}
			addServices(t, s, partition, partition, names...)
			partitionsOf(t, s, names[0])
		}
		if test.cold {
			s.cache.Clear()
		}
		if found := partitionsOf(t, s, names[1]); test.churn != (len(found) == 1) || !test.churn && len(found) != partitions {
			t.Errorf("%s: the service is in the partitions %v", test.name, found)
		}
		least := test.dictionaries * text
		if most := 2*least + partitions*1500; cache.Bytes() < least || cache.Bytes() > most {
			t.Errorf("%s: the cache counts %d bytes, want %d to %d", test.name, cache.Bytes(), least, most)
		}
		// A late block takes the dictionary that was loaded first away from the others, which must still be counted.
		addServices(t, s, 0, 100, "late")
		if !test.churn && cache.Bytes() < 2*text {
			t.Errorf("%s: after a late block the cache counts %d bytes", test.name, cache.Bytes())
		}
		if s.cache.Clear(); cache.Bytes() != 0 {
			t.Errorf("%s: an empty cache counts %d bytes", test.name, cache.Bytes())
		}
	}
}

// This tests the invariant shared-terms-never-change: late blocks extend dictionaries that were equal, each in its own way.
func TestSharedTermsNeverChange(t *testing.T) {
	for count := 1; count < 40; count++ { // The allocator rounds some of these sizes up.
		s, names := newStore(t, 1<<20), services("service-", count)
		for partition := range 3 {
			addServices(t, s, partition, partition, names...)
		}
		s.cache.Clear()
		partitionsOf(t, s, names[0])
		addServices(t, s, 0, 3, "first")
		addServices(t, s, 1, 4, "second", "first")
		for service, want := range map[string][]int{names[0]: {0, 1, 2}, "first": {0, 1}, "second": {1}} {
			if got := partitionsOf(t, s, service); !slices.Equal(got, want) {
				t.Fatalf("%d services: %s is in the partitions %v, want %v", count, service, got, want)
			}
		}
	}
}

// Dictionaries with the same strings differ if their series do.
func TestOnlyEqualSeriesAreShared(t *testing.T) {
	s := newStore(t, 1<<20)
	addServices(t, s, 0, 0, "a", "svc")
	addServices(t, s, 1, 1, "a", "acme")
	s.cache.Clear()
	if got := partitionsOf(t, s, "acme"); !slices.Equal(got, []int{1}) {
		t.Errorf("the service is in the partitions %v, want [1]", got)
	}
}

// A shard of few blocks has no frontier, and still decodes only the blocks that have a wanted series.
func TestFewBlocksAreDecodedOnlyIfTheyMatch(t *testing.T) {
	s := newStore(t, 1<<20)
	for n, service := range []string{"a", "b", "c", "b"} {
		addServices(t, s, 0, n, service)
	}
	if response := ask(t, s, "acme", `{svc="b"}`, always()); len(response.Blocks) != 2 || response.Cost.BlocksDecoded != 2 {
		t.Errorf("%d blocks at the cost %v, want 2 found and 2 decoded", len(response.Blocks), response.Cost)
	}
}
