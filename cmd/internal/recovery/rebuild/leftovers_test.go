package rebuild_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// An object is a leftover only if all of these conditions hold:
//   - Each of its profiles is in an indexed block. Otherwise late data, or a block that compaction skipped, would be lost.
//   - No indexed block of a lower level has one of its profiles. Otherwise a job could report a result whose object is deleted.
//   - The object of each holder is readable and has its indexed size. Otherwise the last intact copy could be deleted.
func TestOnlyProvedLeftoversAreReported(t *testing.T) {
	const leftover = rebuild.Superfluous
	for name, test := range map[string]struct {
		blocks []made
		minAge time.Duration
	}{
		"sources of an indexed block": {blocks: []made{
			{level: 2, seconds: seconds(1, 9), indexed: true}, {level: 1, seconds: seconds(1, 4), want: leftover}, {seconds: []int{2}, want: leftover},
		}},
		"a segment that compaction has left out, between others": {blocks: []made{
			{level: 1, seconds: []int{1, 3}, indexed: true}, {seconds: []int{2}, want: rebuild.Missing}, {seconds: []int{3}, want: leftover},
		}},
		"the holder is not indexed": {blocks: []made{
			{level: 1, seconds: seconds(1, 3), want: rebuild.Missing}, {seconds: []int{2}, want: rebuild.Compacted},
		}},
		"a job that failed, and was divided": {blocks: []made{
			{level: 1, job: 1, seconds: seconds(1, 2), indexed: true}, {level: 1, job: 2, seconds: seconds(3, 4), indexed: true},
			{level: 1, seconds: seconds(1, 4), want: leftover},
		}},
		"a job that may be running": {blocks: []made{
			{seconds: []int{1}, indexed: true}, {seconds: []int{2}, indexed: true}, {level: 1, seconds: seconds(1, 2), want: rebuild.Unfinished},
		}},
		"a job that may be running, beside a block with the same profiles": {blocks: []made{
			{seconds: []int{1}, indexed: true}, {level: 1, job: 1, seconds: seconds(1, 3), indexed: true},
			{level: 1, seconds: seconds(1, 2), want: rebuild.Unfinished},
		}},
		"one of its services is in no other block": {blocks: []made{
			{level: 2, job: killed, seconds: seconds(1, 3), indexed: true}, {level: 1, job: 1, seconds: []int{1, 3}, indexed: true},
			{seconds: []int{2}, want: rebuild.Overlapping},
		}},
		"young": {minAge: time.Hour, blocks: []made{{level: 1, seconds: seconds(1, 3), indexed: true}, {seconds: []int{2}, want: rebuild.Compacted}}},
	} {
		t.Run(name, func(t *testing.T) {
			index, bucket, found := newFakeIndex(), folder(t), findings{}
			var want, got []string
			for _, m := range test.blocks {
				b := storeProfiles(t, bucket, m)
				if m.indexed {
					index.blocks[nameOf(b)] = b
				}
				if m.want == leftover {
					want = append(want, nameOf(b))
				}
			}
			o := options(found)
			o.MinAge = test.minAge
			o.Leftover = func(l rebuild.Leftover) {
				id, _ := metastorev1.ParseID(l.ID)
				got = append(got, blockobject.Of(l.Tenant, l.Shard, l.Level, id).Name())
			}
			if _, err := rebuild.Check(t.Context(), bucket, index, o); err != nil {
				t.Fatal(err)
			}
			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("leftovers are %v, want %v", got, want)
			}
			for _, m := range test.blocks {
				if name := nameOf(m.meta()); !m.indexed && found[name] != m.want {
					t.Errorf("%s is %s, want %s", name, found[name], m.want)
				}
			}
		})
	}
}

func TestTimesDoNotProveLeftovers(t *testing.T) {
	bucket, found := folder(t), findings{}
	source := store(t, bucket, block("", 1, 0, 5, 6, "a/x")) // these objects have no ids of profiles
	o := options(found)
	o.Leftover = func(l rebuild.Leftover) { t.Errorf("%v is a leftover", l) }
	_, err := rebuild.Check(t.Context(), bucket, newFakeIndex(store(t, bucket, block("a", 1, 1, 5, 9, "a/x"))), o)
	if err != nil || found[nameOf(source)] != rebuild.Compacted {
		t.Errorf("%v, %v", found, err)
	}
}

func TestBucketIsRecognised(t *testing.T) {
	segment, _ := blockobject.Parse(nameOf(block("", 1, 0, 5, 6, "a/x")))
	for want, stored := range map[bool][]*metastorev1.BlockMeta{
		true:  {block("", 1, 0, 5, 6, "a/x"), block("a", 1, 2, 5, 9, "a/x")},
		false: {block("", 1, 0, 6, 7, "a/x"), block("a", 1, 2, 4, 9, "a/x"), block("a", 2, 2, 5, 9, "a/x")},
	} {
		for _, b := range stored {
			bucket := folder(t)
			store(t, bucket, b)
			if got, err := rebuild.Recognises(t.Context(), bucket, []blockobject.Location{segment}); got != want || err != nil {
				t.Errorf("with %s: %t, %v", nameOf(b), got, err)
			}
		}
	}
}

func TestSourceThatGetsItsTombstoneDuringTheScanIsNoLeftover(t *testing.T) {
	index, bucket, found := newFakeIndex(), folder(t), findings{}
	result := storeProfiles(t, bucket, made{level: 1, seconds: seconds(1, 3)})
	index.blocks[nameOf(result)] = result
	source := storeProfiles(t, bucket, made{seconds: []int{2}})
	o := options(found)
	o.MinAge = 0
	o.Leftover = func(l rebuild.Leftover) { t.Errorf("%v is reported", l) }
	o.CurrentTombstones = func(context.Context) (all rebuild.Tombstones, _ error) {
		all.Note(&metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{Shard: source.Shard, Blocks: []string{source.Id}}})
		return all, nil
	}
	if counts, err := rebuild.Check(t.Context(), bucket, index, o); err != nil || counts.Verdicts[rebuild.Tombstoned] != 1 {
		t.Errorf("%v, %v", counts.Verdicts, err)
	}
}

func TestLeftoversOfDeletedTenantsRespectSince(t *testing.T) {
	bucket := folder(t)
	storeRows(t, bucket, 1, 1, rows{"a/x": {profile(1, 1)}})
	selected := storeRows(t, bucket, 1, 5, rows{"a/x": {profile(2, 1)}})
	var ids []string
	o := options(findings{})
	o.Since = atSecond(5)
	o.Tombstones.Removed.Tenants = map[string]uint64{"a": uint64(atSecond(100).UnixMilli())}
	o.Leftover = func(l rebuild.Leftover) { ids = append(ids, l.ID) }
	if _, err := rebuild.Check(t.Context(), bucket, newFakeIndex(), o); err != nil || len(ids) != 1 || ids[0] != selected.Id {
		t.Errorf("the leftovers are %v, %v; want only %s", ids, err, selected.Id)
	}
}

func TestDuplicateStaysIfAnyHolderHasLeft(t *testing.T) {
	segment, a, b := block("", 1, 0, 1, 2, "a/x", "b/x"), block("a", 1, 1, 1, 2, "a/x"), block("b", 1, 1, 1, 2, "b/x")
	repeat := rebuild.Repeat{
		Shard: 1, Block: rebuild.Ref{ID: segment.Id}, In: []rebuild.Ref{{Tenant: "a", ID: a.Id}, {Tenant: "b", ID: b.Id}},
	}
	for want, index := range map[bool]*fakeIndex{false: newFakeIndex(segment, b), true: newFakeIndex(segment, a, b)} {
		if removed, err := rebuild.Remove(t.Context(), index, repeat); err != nil || removed != want {
			t.Errorf("removed is %t, %v; want %t", removed, err, want)
		}
	}
}
