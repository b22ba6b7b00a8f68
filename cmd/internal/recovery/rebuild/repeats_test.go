package rebuild_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// In these tests one segment is written per second, and two services push to it. Each profile covers the preceding ten seconds,
// so neighbouring segments overlap in time.
var pushers = map[string]int{"a/x": 5, "a/y": 2}

const measured = 10

// profile returns the nth profile that a segment has of a service. All profiles have the same id, as some clients send them.
func profile(second, n int) profileids.Row {
	return profileids.Row{ID: profileidstest.RandomID(1), Series: uint64(n), TimeNanos: uint64(second)}
}

// made describes a block that a worker compacted from the segments of the given seconds.
type made struct {
	level uint32
	// The field job distinguishes the results of different jobs over the same segments. A job whose number is at least the constant
	// "killed" has written only the first service's profiles, as if the second service belonged to another tenant.
	job     byte
	seconds []int
	indexed bool
	want    rebuild.Verdict
}

const killed = 50

func (m made) services() []string {
	all := slices.Sorted(maps.Keys(pushers))
	if m.job >= killed {
		return all[:1]
	}
	return all
}

// seconds returns all seconds in an inclusive range.
func seconds(from, to int) (all []int) {
	for second := from; second <= to; second++ {
		all = append(all, second)
	}
	return all
}

func (m made) meta() *metastorev1.BlockMeta {
	tenant := "a"
	if m.level == 0 {
		tenant = ""
	}
	b := block(tenant, 1, m.level, 1000+m.seconds[0], 1000+m.seconds[len(m.seconds)-1]+1, m.services()...)
	b.Id = b.Id[:len(b.Id)-4] + fmt.Sprintf("%02d%02d", m.level, m.job)
	b.MinTime -= measured * 1000
	for _, dataset := range b.Datasets {
		dataset.MinTime = b.MinTime
	}
	return b
}

// storeProfiles writes the object of a block with the profiles of its segments.
func storeProfiles(t *testing.T, bucket objects.Bucket, m made) *metastorev1.BlockMeta {
	t.Helper()
	b := m.meta()
	var content []byte
	for _, dataset := range b.Datasets {
		name := b.StringTable[dataset.Tenant] + "/" + b.StringTable[dataset.Name]
		var rows []profileids.Row
		for _, second := range m.seconds {
			for n := range pushers[name] {
				rows = append(rows, profile(second, 2*n), profile(second, 2*n+1)) // one row for each of two sample types
			}
		}
		content = profileidstest.Append(content, dataset, rows...)
	}
	return storeContent(t, bucket, b, content)
}

// storeContent writes the object of a block with the given datasets.
func storeContent(t *testing.T, bucket objects.Bucket, b *metastorev1.BlockMeta, content []byte) *metastorev1.BlockMeta {
	t.Helper()
	b.MetadataOffset = uint64(len(content))
	footer, err := blockobject.Encode(b)
	if err != nil {
		t.Fatal(err)
	}
	content = append(content, footer...)
	b.Size = uint64(len(content))
	if err := bucket.Put(t.Context(), nameOf(b), content); err != nil {
		t.Fatal(err)
	}
	return b
}

// counted returns, for each second, how many indexed blocks hold that second's segment.
func (f *fakeIndex) counted(all []made) map[int]int {
	times := map[int]int{}
	for _, m := range all {
		if f.blocks[nameOf(m.meta())] != nil {
			for _, second := range m.seconds {
				times[second]++
			}
		}
	}
	return times
}

const (
	indexed     = rebuild.Indexed
	added       = rebuild.Added
	repeated    = rebuild.Repeated
	overlapping = rebuild.Overlapping
	doubled     = rebuild.Doubled
)

// If two metastores compacted the same segments in different jobs, the rebuild adds the data once, from only one of the two sets.
func TestJobsThatOverlap(t *testing.T) {
	for _, c := range []struct {
		name string
		all  []made
		// The field never lists the segments that end up missing, by the second in which each was written.
		never []int
	}{
		{name: "the same segments", all: []made{
			{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(1, 20), false, repeated}}},
		{name: "in another order", all: []made{ // the first segment to arrive was not the oldest
			{1, 1, seconds(1, 20), true, indexed}, {1, 2, append(seconds(2, 20), 1), false, repeated}}},
		{name: "a part", all: []made{
			{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(1, 7), false, repeated}, {1, 3, seconds(8, 15), false, repeated}}},
		{name: "more", all: []made{
			{1, 1, seconds(1, 10), true, indexed}, {1, 2, seconds(11, 20), true, indexed}, {1, 3, seconds(1, 20), false, repeated}}},
		{name: "parts of several", all: []made{
			{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(21, 40), true, indexed}, {1, 3, seconds(41, 60), true, indexed},
			{1, 4, seconds(14, 33), false, repeated}, {1, 5, seconds(34, 53), false, repeated}}},
		{name: "the segments of a part wait", all: []made{
			{1, 1, seconds(1, 10), true, indexed}, {0, 2, []int{11}, true, indexed}, {0, 3, []int{12}, true, indexed}, {1, 4, seconds(2, 12), false, repeated}}},
		{name: "a part was compacted further", all: []made{
			{2, 1, seconds(1, 100), true, indexed}, {1, 2, seconds(101, 120), true, indexed}, {1, 3, seconds(91, 110), false, repeated}}},
		{name: "all was lost, and a segment is older than the first that its job took", all: []made{
			{1, 1, append(seconds(2, 20), 1), false, added}, {0, 2, []int{1}, false, repeated}}},
		{name: "all was lost, a job had been divided", all: []made{
			{1, 1, seconds(1, 10), false, added}, {1, 2, seconds(11, 20), false, added}, {1, 3, seconds(1, 20), false, repeated}}},
		{name: "all was lost, two metastores", all: []made{
			{1, 1, seconds(1, 20), false, added}, {1, 2, seconds(1, 20), false, repeated}}},
		{name: "all was lost, a job had been killed", all: []made{
			{0, 1, []int{1}, false, added}, {0, 2, []int{2}, false, added}, {0, 3, []int{3}, false, added}, {1, killed, seconds(1, 3), false, repeated}}},
		{name: "neighbours", all: []made{
			{1, 1, seconds(1, 20), false, added}, {1, 2, seconds(21, 40), true, indexed}, {1, 3, seconds(41, 60), false, added}}},
		{name: "segments that came late", all: []made{
			{1, 1, append(seconds(1, 10), seconds(15, 25)...), true, indexed}, {1, 2, seconds(11, 14), false, added}}},
		{name: "most is there", all: []made{
			{1, 1, seconds(1, 16), true, indexed}, {1, 2, seconds(1, 20), false, overlapping}}, never: seconds(17, 20)},
		{name: "little is there", all: []made{
			{1, 1, seconds(1, 4), true, indexed}, {1, 2, seconds(1, 20), false, overlapping}}, never: seconds(5, 20)},
	} {
		t.Run(c.name, func(t *testing.T) {
			bucket, index, want := folder(t), newFakeIndex(), findings{}
			for _, m := range c.all {
				b := storeProfiles(t, bucket, m)
				if m.indexed {
					index.blocks[nameOf(b)] = b
				}
				want[nameOf(b)] = m.want
			}
			dry, _ := run(t, bucket, index, func(o *rebuild.Options) { o.DryRun = true })
			found, _ := run(t, bucket, index, nil)
			if diff := cmp.Diff(want, found); diff != "" {
				t.Error(diff)
			}
			for name, verdict := range dry {
				if verdict == rebuild.Missing {
					dry[name] = added
				}
			}
			if diff := cmp.Diff(dry, found); diff != "" {
				t.Errorf("the dry run said otherwise: %s", diff)
			}
			times := index.counted(c.all)
			for _, m := range c.all {
				for _, second := range m.seconds {
					want := 1
					if slices.Contains(c.never, second) {
						want = 0
					}
					if times[second] != want {
						t.Errorf("second %d counts %d times, want %d", second, times[second], want)
					}
				}
			}
		})
	}
}

// Without profiles, nothing shows whether two blocks whose times overlap share data. So the operator decides.
func TestUnreadableBlocksThatOverlap(t *testing.T) {
	for _, level := range []uint32{0, 1, 2, 3} {
		for start, want := range map[int]rebuild.Verdict{1: overlapping, 130: overlapping, 199: overlapping, 201 + measured: added} {
			bucket, index := folder(t), newFakeIndex()
			first := storeContent(t, bucket, made{level: 2, job: 1, seconds: seconds(100, 199)}.meta(), nil)
			second := storeContent(t, bucket, made{level: level, job: 2, seconds: seconds(start, start+99)}.meta(), nil)
			index.blocks[nameOf(first)] = first
			found, _ := run(t, bucket, index, nil)
			if found[nameOf(second)] != want || (len(index.blocks) == 2) != (want == added) {
				t.Errorf("level %d from second %d on: %v with %d blocks, want %s", level, start, found, len(index.blocks), want)
			}
			run(t, bucket, index, func(o *rebuild.Options) { o.Overlapping = rebuild.AddOverlapping })
			if len(index.blocks) != 2 {
				t.Errorf("level %d from second %d on: the operator cannot add the block", level, start)
			}
		}
	}
}

// Remove behaves like a real cluster: a removed block cannot be added again.
func (f *fakeIndex) Remove(_ context.Context, shard uint32, ref rebuild.Ref) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, block := range f.blocks {
		if blockobject.Tenant(block) == ref.Tenant && block.Shard == shard && block.Id == ref.ID {
			delete(f.blocks, name)
			f.tombstoned[name] = true
			return true, nil
		}
	}
	return false, f.fail
}

// check runs Check, and returns its findings and the duplicates that can be removed.
func check(t *testing.T, bucket objects.Bucket, index rebuild.Catalog) (findings, []rebuild.Repeat) {
	t.Helper()
	found := findings{}
	o := options(found)
	var repeats []rebuild.Repeat
	o.Doubled = func(r rebuild.Repeat) { repeats = append(repeats, r) }
	if _, err := rebuild.Check(t.Context(), bucket, index, o); err != nil {
		t.Fatal(err)
	}
	return found, repeats
}

// Duplicate blocks are found and removed, so that each profile is indexed once. A block stays if removing it would lose data.
func TestDoubledBlocksAreRemoved(t *testing.T) {
	for _, c := range []struct {
		name  string
		all   []made
		twice []int
	}{
		{"the same", []made{{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(1, 20), true, doubled}}, nil},
		{"a part", []made{{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(3, 9), true, doubled}}, nil},
		{"parts of several", []made{{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(21, 40), true, indexed}, {1, 3, seconds(5, 28), true, doubled}}, nil},
		{"two chains", []made{
			{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(21, 40), true, indexed}, {1, 3, seconds(41, 60), true, indexed},
			{1, 4, seconds(61, 80), true, indexed},
			{1, 5, seconds(4, 23), true, doubled}, {1, 6, seconds(24, 43), true, doubled}, {1, 7, seconds(44, 63), true, doubled}}, nil},
		{"two chains, the other way round", []made{
			{1, 1, seconds(4, 23), true, indexed}, {1, 2, seconds(24, 43), true, indexed}, {1, 3, seconds(44, 63), true, indexed},
			{1, 4, seconds(4, 13), true, doubled}, {1, 5, seconds(14, 33), true, doubled}, {1, 6, seconds(34, 53), true, doubled}}, nil},
		{"compacted further", []made{{2, 1, seconds(1, 100), true, indexed}, {1, 2, seconds(1, 20), true, doubled}}, nil},
		{"neighbours", []made{{1, 1, seconds(1, 20), true, indexed}, {1, 2, seconds(21, 40), true, indexed}}, nil},
		{"most of it", []made{{1, 1, seconds(1, 20), true, overlapping}, {1, 2, seconds(3, 24), true, overlapping}}, seconds(3, 20)},
		{"a segment that was compacted", []made{{1, 1, seconds(1, 20), true, indexed}, {0, 2, []int{4}, true, doubled}}, nil},
		{"what it was merged from", []made{
			{3, 1, seconds(1, 10), true, doubled}, {3, 2, seconds(11, 20), true, doubled}, {4, 3, seconds(1, 20), true, indexed}}, nil},
		{"merged twice", []made{
			{3, 1, seconds(1, 20), true, doubled}, {4, 2, seconds(1, 20), true, indexed}, {4, 3, seconds(1, 20), true, doubled}}, nil},
		// A job over the two segments may produce this same block again, under the same name. So the segments go.
		{"what it was made of", []made{
			{0, 1, []int{1}, true, doubled}, {0, 2, []int{2}, true, doubled}, {1, 3, seconds(1, 2), true, indexed}}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			bucket, index, want := folder(t), newFakeIndex(), findings{}
			for _, m := range c.all {
				b := storeProfiles(t, bucket, m)
				index.blocks[nameOf(b)], want[nameOf(b)] = b, m.want
			}
			found, repeats := check(t, bucket, index)
			if diff := cmp.Diff(want, found); diff != "" {
				t.Error(diff)
			}
			for _, repeat := range repeats {
				if removed, err := rebuild.Remove(t.Context(), index, repeat); err != nil || !removed {
					t.Errorf("%s: %v, %v", repeat.Object, removed, err)
				}
			}
			for second, times := range index.counted(c.all) {
				want := 1
				if slices.Contains(c.twice, second) {
					want = 2
				}
				if times != want {
					t.Errorf("second %d counts %d times, want %d", second, times, want)
				}
			}
		})
	}
}

// replacing is an index that compacts during the check: after the segments are looked up, it replaces them with their result.
type replacing struct {
	*fakeIndex
	after func(*fakeIndex)
}

func (r *replacing) Lookup(ctx context.Context, tenant string, shard uint32, ids []string) ([]*metastorev1.BlockMeta, error) {
	found, err := r.fakeIndex.Lookup(ctx, tenant, shard, ids)
	if tenant == "" && r.after != nil {
		r.after(r.fakeIndex)
		r.after = nil
	}
	return found, err
}

// A block that replaces its sources during the check is not a duplicate, although the check saw both.
func TestCompactionDuringCheck(t *testing.T) {
	bucket := folder(t)
	var sources []*metastorev1.BlockMeta
	for second := range 4 {
		sources = append(sources, storeProfiles(t, bucket, made{0, 0, []int{second}, true, indexed}))
	}
	result := storeProfiles(t, bucket, made{1, 1, seconds(0, 3), true, indexed})
	index := &replacing{newFakeIndex(sources...), func(f *fakeIndex) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.blocks = map[string]*metastorev1.BlockMeta{nameOf(result): result}
	}}
	// Directories are normally listed concurrently. Force the order that exposes the race.
	found := findings{}
	o := options(found)
	o.Concurrency = 1
	o.Doubled = func(r rebuild.Repeat) { t.Errorf("%+v counts twice", r) }
	if _, err := rebuild.Check(t.Context(), bucket, index, o); err != nil {
		t.Fatal(err)
	}
	if found[nameOf(result)] != indexed || index.after != nil {
		t.Errorf("%v", found)
	}
}

// vanishing is a bucket in which an object is deleted after its footer was read.
type vanishing struct {
	objects.Bucket
	name string
}

func (b vanishing) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	if name == b.name && offset >= 0 {
		return nil, 0, objects.ErrNotFound
	}
	return b.Bucket.GetRange(ctx, name, offset, length)
}

func TestDeletionDuringAScan(t *testing.T) {
	bucket := folder(t)
	index := newFakeIndex(storeProfiles(t, bucket, made{1, 1, seconds(1, 20), true, indexed}))
	name := nameOf(storeProfiles(t, bucket, made{1, 2, seconds(1, 20), false, repeated}))
	if found, _ := run(t, vanishing{bucket, name}, index, nil); found[name] != rebuild.Gone || len(index.added) > 0 {
		t.Errorf("the findings are %v, and %v were added", found, index.added)
	}
}

// A duplicate is not removed if the other copy has disappeared since the check.
func TestNothingIsRemovedAlone(t *testing.T) {
	bucket := folder(t)
	one, two := storeProfiles(t, bucket, made{1, 1, seconds(1, 20), true, indexed}), storeProfiles(t, bucket, made{1, 2, seconds(1, 20), true, doubled})
	index := newFakeIndex(one, two)
	_, repeats := check(t, bucket, index)
	if len(repeats) != 1 {
		t.Fatalf("%+v", repeats)
	}
	delete(index.blocks, nameOf(one))
	if removed, err := rebuild.Remove(t.Context(), index, repeats[0]); removed || err != nil || !proto.Equal(index.blocks[nameOf(two)], two) {
		t.Errorf("removed: %v, %v", removed, err)
	}
}
