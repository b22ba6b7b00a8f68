package copies

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

type countingBucket struct {
	objects map[string][]byte
	reads   int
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
			row := profileids.Row{ID: profileidstest.RandomID(1), Series: 1, TimeNanos: uint64(at) * 1e6, Total: 1}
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
	// Only the first of these overlaps a segment.
	indexed := []*metastorev1.BlockMeta{bucket.segment([]int64{30, 40}), bucket.segment([]int64{5}), bucket.segment([]int64{50})}
	segments := []*metastorev1.BlockMeta{
		bucket.segment([]int64{1}, []int64{1}),         // overlaps nothing
		bucket.segment([]int64{10, 20}, []int64{2, 3}), // shares 20 with a segment
		bucket.segment([]int64{15}, []int64{4}),        // only overlaps that one
		bucket.segment([]int64{20}),
		bucket.segment([]int64{40}, []int64{5, 6, 7}), // shares 40 with the index
	}
	search := Search{Bucket: bucket, Services: 1, Reads: 1, Unavailable: func(error) bool { return false }}
	search.Blocks = func(context.Context, Service, int64, int64) ([]*metastorev1.BlockMeta, error) {
		return indexed, nil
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
		t.Errorf("%d datasets were read, want 7", bucket.reads)
	}
}

// sent stores a block whose profiles all have the same series, time and total. In a word such as a1, the letter is the
// content, and the digit the id. That is derived if it is 0. An exclamation mark makes the contents unreadable.
func (b *countingBucket) sent(level uint32, words string) *metastorev1.BlockMeta {
	dataset := &metastorev1.Dataset{Tenant: 1, Name: 2}
	block := &metastorev1.BlockMeta{
		Id: ulid.Make().String(), StringTable: []string{"", "shop", "cart"}, Datasets: []*metastorev1.Dataset{dataset},
		CompactionLevel: level, Tenant: int32(level),
	}
	var rows []profileids.Row
	for word := range strings.FieldsSeq(words) {
		row := profileids.Row{ID: profileidstest.RandomID(uint32(word[1])), Total: 1, Content: uint64(word[0])}
		if word[1] == '0' {
			row.ID = profileidstest.DerivedID(0)
		}
		rows = append(rows, row)
	}
	object := profileidstest.Append(nil, dataset, rows...)
	if strings.Contains(words, "!") {
		profileidstest.Spoil(object, dataset)
	}
	b.objects[locationOf(block).Name()] = object
	return block
}

// Instances without a label of their own may send equal totals at the same time. Taking them for retries would lose
// profiles.
func TestOnlyIDsAndContentsProveARetry(t *testing.T) {
	likeness := map[Likeness]string{SameTotal: " unproven", SameContent: " equal", Same: " same"}
	for name, c := range map[string]struct {
		segments, indexed []string
		// level is that of the indexed blocks.
		level    uint32
		estimate bool
		// want describes the pushes of the first segment.
		want  string
		reads int
	}{
		"a distributor's retry": {segments: []string{"a1", "a1"}, want: "1 in [0 1] same", reads: 2},
		"a client's retry":      {segments: []string{"a1", "a2"}, want: "1 in [0 1] equal", reads: 6},
		"a retry in the index": {
			segments: []string{"a1"}, indexed: []string{"a2"}, want: "1 in [0] indexed equal", reads: 6,
		},
		"instances": {
			segments: []string{"a1", "b2"}, indexed: []string{"c3"}, want: "1 in [0]", reads: 9,
		},
		"instances, derived ids": {
			segments: []string{"a0", "b0"}, indexed: []string{"c0"}, want: "1 in [0]", reads: 9,
		},
		"a retry, derived ids": {segments: []string{"a0", "b0", "a0"}, want: "1 in [0 2] same", reads: 9},
		"instances in one":     {segments: []string{"a1 b2"}, indexed: []string{""}, want: "2 in [0]", reads: 2},
		"retries of instances": {
			segments: []string{"a1 b2"}, indexed: []string{"b3", "a4"},
			want: "1 in [0] indexed equal; 1 in [0] indexed equal", reads: 9,
		},
		"idle instances": {
			segments: []string{"a1 a2", "a3"}, want: "1 in [0 1] unproven; 1 in [0]", reads: 6,
		},
		"idle in the index": {
			segments: []string{"a1"}, indexed: []string{"a2 a3"}, want: "1 in [0] indexed unproven", reads: 6,
		},
		"idle, one is indexed": {
			segments: []string{"a1 a2"}, indexed: []string{"a2"},
			want: "1 in [0] indexed same; 1 in [0] indexed unproven", reads: 6,
		},
		"idle, derived ids": {
			segments: []string{"a0 a0"}, indexed: []string{"a0"}, want: "2 in [0] indexed unproven", reads: 6,
		},
		"idle, with the same ids": {
			segments: []string{"a1 a2", "a2", "a1"}, want: "1 in [0 1] same; 1 in [0 2] same", reads: 9,
		},
		"a result has two": {
			segments: []string{"a1"}, indexed: []string{"a2 a3"}, level: 1, want: "1 in [0] indexed equal", reads: 6,
		},
		"unreadable": {segments: []string{"a1!", "a2"}, want: "1 in [0 1] unproven", reads: 7},
		"unreadable in the index": {
			segments: []string{"a1"}, indexed: []string{"a2!"}, want: "1 in [0] indexed unproven", reads: 7,
		},
		"unreadable, derived ids": {segments: []string{"a0!", "a0!"}, want: "1 in [0 1] unproven", reads: 8},
		"unreadable, the same id": {
			segments: []string{"a1"}, indexed: []string{"a1!", "b2"}, want: "1 in [0] indexed same", reads: 10,
		},
		"one of three unreadable": {
			segments: []string{"a1", "a2!"}, indexed: []string{"a1"}, want: "1 in [0 1] indexed unproven", reads: 10,
		},
		"an estimate": {
			segments: []string{"a1", "b2"}, estimate: true, want: "1 in [0 1] unproven", reads: 2,
		},
		"an estimate trusts ids": {
			segments: []string{"a0", "b0"}, estimate: true, want: "1 in [0 1] same", reads: 2,
		},
	} {
		bucket := &countingBucket{objects: map[string][]byte{}}
		var segments, indexed []*metastorev1.BlockMeta
		for _, words := range c.segments {
			segments = append(segments, bucket.sent(0, words))
		}
		for _, words := range c.indexed {
			indexed = append(indexed, bucket.sent(c.level, words))
		}
		search := Search{
			Bucket: bucket, Services: 1, Reads: 1, Estimate: c.estimate, Unavailable: func(error) bool { return false },
			Blocks: func(context.Context, Service, int64, int64) ([]*metastorev1.BlockMeta, error) { return indexed, nil },
		}
		pushes, err := search.Run(t.Context(), segments)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, p := range pushes[0] {
			text := fmt.Sprint(p.Profiles, " in ", p.Segments)
			if p.Counted() {
				text += " indexed"
			}
			if p.shared() {
				text += likeness[p.Weakest]
			}
			got = append(got, text)
		}
		slices.Sort(got)
		if got := strings.Join(got, "; "); got != c.want || bucket.reads != c.reads {
			t.Errorf("%s: %q after %d requests, want %q after %d", name, got, bucket.reads, c.want, c.reads)
		}
	}
}

// One query over all the time between two stalls could exceed the limits of a response.
func TestSearchQueriesShortRanges(t *testing.T) {
	bucket, hour := &countingBucket{objects: map[string][]byte{}}, time.Hour.Milliseconds()
	var ranges [][2]int64
	search := Search{Bucket: bucket, Services: 1, Reads: 1}
	search.Blocks = func(_ context.Context, _ Service, from, to int64) ([]*metastorev1.BlockMeta, error) {
		ranges = append(ranges, [2]int64{from, to})
		return nil, nil
	}
	segments := []*metastorev1.BlockMeta{bucket.segment([]int64{1}), bucket.segment([]int64{2}), bucket.segment([]int64{hour})}
	if _, err := search.Run(t.Context(), segments); err != nil || !slices.Equal(ranges, [][2]int64{{1, 2}, {hour, hour}}) {
		t.Errorf("the search has queried %v: %v", ranges, err)
	}
}

// A dataset's contents are read once, however many of its profiles need them.
func TestSearchReadsContentsOnce(t *testing.T) {
	bucket := &countingBucket{objects: map[string][]byte{}}
	search := Search{Bucket: bucket, Services: 1, Reads: 1, Unavailable: func(error) bool { return false }}
	search.Blocks = func(context.Context, Service, int64, int64) ([]*metastorev1.BlockMeta, error) { return nil, nil }
	segments := []*metastorev1.BlockMeta{bucket.segment([]int64{1, 1, 2, 2}), bucket.segment([]int64{1, 2})}
	if _, err := search.Run(t.Context(), segments); err != nil || bucket.reads != 6 {
		t.Errorf("the search has made %d requests, want 6: %v", bucket.reads, err)
	}
}
