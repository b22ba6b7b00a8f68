package rebuild_test

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// A segment may have several profiles with the same series and time. Its result keeps one of them, and must be its rival
// whichever that is.
func TestProfilesOfOneSlotFindTheirCopies(t *testing.T) {
	p, q := profile(1, 1), profile(1, 1)
	q.Total++
	for _, kept := range []rows{{"a/x": {p}}, {"a/x": {q}}, {"a/x": {p, q}}} {
		bucket := folder(t)
		segment := storeRows(t, bucket, 0, 1, rows{"a/x": {p, q}})
		result := storeRows(t, bucket, 1, 1, kept)
		if found, _ := run(t, bucket, newFakeIndex(result), nil); found[nameOf(segment)] != rebuild.Compacted {
			t.Errorf("the result is indexed and has %v: %v", kept, found)
		}
		if found, _ := run(t, bucket, newFakeIndex(segment), nil); found[nameOf(result)] != rebuild.Unfinished {
			t.Errorf("the segment is indexed, and the result has %v: %v", kept, found)
		}
	}
}

// A check cannot compare unreadable blocks. It must warn of those that may be doubled, and of no others.
func TestCheckWarnsOfUnreadableTwins(t *testing.T) {
	for name, c := range map[string]struct {
		level    uint32
		from, to int
		unproven uint64
	}{
		"within a block of its level":    {1, 12, 18, 1},
		"within a block of a high level": {2, 12, 18, 0},
		"beside a block of its level":    {1, 19, 30, 0},
	} {
		bucket := folder(t)
		index := newFakeIndex(store(t, bucket, block("a", 1, c.level, 10, 20, "a/x")), store(t, bucket, block("a", 1, 1, c.from, c.to, "a/x")))
		o := options(findings{})
		o.Doubled = func(r rebuild.Repeat) { t.Errorf("%s: the repair removes %v", name, r) }
		if counts, err := rebuild.Check(t.Context(), bucket, index, o); err != nil || counts.Unproven != c.unproven {
			t.Errorf("%s: %d verdicts are unproven, want %d: %v", name, counts.Unproven, c.unproven, err)
		}
	}
}

// Consecutive blocks overlap a little. A check that read their profiles would read the whole bucket.
func TestCheckReadsNoConsecutiveBlocks(t *testing.T) {
	bucket := folder(t)
	index := newFakeIndex(storeProfiles(t, bucket, made{level: 1, seconds: seconds(0, 40)}),
		storeProfiles(t, bucket, made{level: 1, seconds: seconds(38, 80)}))
	if counts, err := rebuild.Check(t.Context(), bucket, index, options(findings{})); err != nil || counts.Compared != 0 {
		t.Errorf("the check has read %d datasets: %v", counts.Compared, err)
	}
}

// The index ignores a replaced block for a day. An operator must still be able to add a removed block again, and a job
// must be able to write its result again.
func TestCatchUpRemembersOnlyReplacedBlocks(t *testing.T) {
	bucket := folder(t)
	replaced := storeRows(t, bucket, 0, 1, rows{"a/x": {profile(1, 1)}})
	storeRows(t, bucket, 1, 1, rows{"a/x": {profile(1, 1)}}) // It was compacted further, and was never in this index.
	listed := storeRows(t, bucket, 1, 2, rows{"a/x": {profile(2, 2)}})
	storeRows(t, bucket, 2, 1, rows{"a/x": {profile(1, 1), profile(2, 2)}})
	removed := storeRows(t, bucket, 0, 3, rows{"a/x": {profile(3, 3)}})
	staying := storeRows(t, bucket, 0, 4, rows{"a/x": {profile(4, 4)}})
	index := newFakeIndex(replaced, listed, removed, staying)
	found := catchUp(t, bucket, index, false, func(o *rebuild.Options) {
		o.Removals = func(context.Context) (map[string]*backup.Removal, error) {
			removal := &backup.Removal{Shard: 1, Block: removed.Id, Object: nameOf(removed), ObjectBytes: int64(removed.Size)}
			return map[string]*backup.Removal{removal.Object: removal}, nil
		}
	})
	if found[nameOf(removed)] != rebuild.Excluded || index.blocks[nameOf(removed)] != nil || index.blocks[nameOf(staying)] == nil {
		t.Errorf("the catch-up gives %v", found)
	}
	slices.Sort(index.remembered)
	if want := []string{replaced.Id, listed.Id}; !slices.Equal(index.remembered, want) {
		t.Errorf("the index ignores %v, want %v", index.remembered, want)
	}
}

// rangeCounter counts the requests for profiles. Those for footers have a negative offset.
type rangeCounter struct {
	objects.Bucket
	requests atomic.Int64
	// spoils makes all symbols unreadable.
	spoils bool
}

func (b *rangeCounter) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	if offset >= 0 {
		b.requests.Add(1)
	}
	content, size, err := b.Bucket.GetRange(ctx, name, offset, length)
	if b.spoils && offset >= 0 {
		content = bytes.ReplaceAll(content, []byte("sym1"), []byte("none"))
	}
	return content, size, err
}

// Contents are most of a bucket, so a rebuild may read them only where ids do not settle the matter, and only once.
func TestContentsAreReadOnlyIfNeeded(t *testing.T) {
	for name, c := range map[string]struct {
		id       profileids.ID
		spoiled  bool
		verdict  rebuild.Verdict
		requests int64
	}{
		"random ids":          {profileidstest.RandomID(1), false, rebuild.Compacted, 2},
		"derived ids":         {profileidstest.DerivedID(1), false, rebuild.Compacted, 6},
		"unreadable contents": {profileidstest.DerivedID(1), true, rebuild.Overlapping, 8},
	} {
		both := rows{"a/x": {{ID: c.id, TimeNanos: 1, Total: 1}, {ID: c.id, TimeNanos: 2, Total: 1}}}
		bucket := &rangeCounter{Bucket: folder(t), spoils: c.spoiled}
		source := storeRows(t, bucket, 1, 1, both)
		found, counts := run(t, bucket, newFakeIndex(storeRows(t, bucket, 2, 1, both)), nil)
		if got := bucket.requests.Load(); found[nameOf(source)] != c.verdict || got != c.requests || counts.Compared != 2 {
			t.Errorf("%s: %v after %d requests for %d datasets, want %d", name, found, got, counts.Compared, c.requests)
		}
	}
}
