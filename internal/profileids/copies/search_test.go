package copies

import (
	"context"
	"reflect"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

type countingBucket struct {
	objects map[string][]byte
	reads   int
	// newIDs gives each profile an id of its own.
	newIDs bool
}

func (b *countingBucket) GetRange(_ context.Context, name string, offset, length int64) ([]byte, int64, error) {
	b.reads++
	size := int64(len(b.objects[name]))
	return b.objects[name][offset:min(size, offset+length)], size, nil
}

// segment stores a segment with a dataset for each list of times, and a profile for each time.
func (b *countingBucket) segment(datasets ...[]int64) *metastorev1.BlockMeta {
	block := &metastorev1.BlockMeta{Id: ulid.Make().String(), StringTable: []string{"", "shop", "cart", "pay"}}
	var object []byte
	for i, times := range datasets {
		dataset := &metastorev1.Dataset{Tenant: 1, Name: int32(2 + i), MinTime: times[0], MaxTime: times[len(times)-1]}
		var rows []profileids.Row
		for _, at := range times {
			row := profileids.Row{Series: 1, TimeNanos: uint64(at) * 1e6, Total: 1}
			if b.newIDs {
				row.ID = profileids.ID(ulid.Make())
			}
			rows = append(rows, row)
		}
		object = profileidstest.Append(object, dataset, rows...)
		block.Datasets = append(block.Datasets, dataset)
	}
	b.objects[locationOf(block).Name()] = object
	return block
}

// A backlog has thousands of segments with hundreds of datasets each, of which few can hold a retry.
func TestSearchReadsOnlyWhatMayBeShared(t *testing.T) {
	bucket := &countingBucket{objects: map[string][]byte{}}
	indexed := bucket.segment([]int64{30, 40})
	segments := []*metastorev1.BlockMeta{
		bucket.segment([]int64{1}, []int64{1}),         // overlaps nothing
		bucket.segment([]int64{10, 20}, []int64{2, 3}), // shares 20 with a segment
		bucket.segment([]int64{15}, []int64{4}),        // only overlaps that one
		bucket.segment([]int64{20}),
		bucket.segment([]int64{40}, []int64{5, 6, 7}), // shares 40 with the index
	}
	search := Search{Bucket: bucket, Services: 1, Reads: 1, Unavailable: func(error) bool { return false }}
	search.Blocks = func(context.Context, Service, int64, int64) ([]*metastorev1.BlockMeta, error) {
		return []*metastorev1.BlockMeta{indexed}, nil
	}
	pushes, err := search.Run(t.Context(), segments)
	if err != nil {
		t.Fatal(err)
	}
	type counts struct{ own, shared int }
	got := make([]counts, len(segments))
	for i := range segments {
		if len(pushes[i]) == 0 {
			t.Errorf("segment %d seems to have no pushes", i)
		}
		for _, p := range pushes[i] {
			if p.shared() {
				got[i].shared += p.Profiles
			} else {
				got[i].own += p.Profiles
			}
		}
	}
	if want := []counts{{0, 0}, {3, 1}, {1, 0}, {0, 1}, {3, 1}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the segments' own and shared profiles are %v, want %v", got, want)
	}
	if bucket.reads != 7 {
		t.Errorf("%d of the 10 datasets were read, want 7", bucket.reads)
	}
}

// Replicas without a label of their own may send equal totals at the same time. Taking them for retries would lose profiles.
func TestEqualProfilesOfReplicasAreNoRetries(t *testing.T) {
	// Each list has the times of a segment's profiles. All have the same series and total, and ids of their own.
	for name, c := range map[string]struct {
		segments [][]int64
		indexed  []int64
		retry    bool
	}{
		"a retry":                          {segments: [][]int64{{10}, {20}, {20}}, retry: true},
		"a retry in the index":             {segments: [][]int64{{10}, {20}}, indexed: []int64{20}, retry: true},
		"two of three in one segment":      {segments: [][]int64{{20, 20}, {20}}},
		"both in one segment, but earlier": {segments: [][]int64{{10, 10}, {20}, {20}}},
		"two of three in the index":        {segments: [][]int64{{20}}, indexed: []int64{20, 20}},
	} {
		bucket := &countingBucket{objects: map[string][]byte{}, newIDs: true}
		var segments, indexed []*metastorev1.BlockMeta
		for _, times := range c.segments {
			segments = append(segments, bucket.segment(times))
		}
		if c.indexed != nil {
			indexed = append(indexed, bucket.segment(c.indexed))
		}
		search := Search{Bucket: bucket, Services: 1, Reads: 1, Unavailable: func(error) bool { return false }}
		search.Blocks = func(context.Context, Service, int64, int64) ([]*metastorev1.BlockMeta, error) { return indexed, nil }
		pushes, err := search.Run(t.Context(), segments)
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.ContainsFunc(slices.Concat(pushes...), (*Pushes).shared); got != c.retry {
			t.Errorf("%s: found a retry: %t, want %t", name, got, c.retry)
		}
	}
}
