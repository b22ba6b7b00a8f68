package rebuild_test

import (
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// rows holds the profiles of a block by "tenant/service".
type rows map[string][]profileids.Row

// storeRows writes a block that was created in the given second. All such blocks have the same time range.
func storeRows(t *testing.T, bucket objects.Bucket, level uint32, second int, all rows) *metastorev1.BlockMeta {
	t.Helper()
	names, tenant := slices.Sorted(maps.Keys(all)), ""
	if level > 0 {
		tenant, _, _ = strings.Cut(names[0], "/")
	}
	b := block(tenant, 1, level, second, 100, names...)
	var content []byte
	for i, dataset := range b.Datasets {
		dataset.MinTime = epoch.UnixMilli()
		content = profileidstest.Append(content, dataset, all[names[i]]...)
	}
	return storeContent(t, bucket, b, content)
}

// Invariant duplicates-need-proof: the repair, the search for leftovers, the rebuild and the catch-up give up a block only if another one
// has its profiles.
func TestDuplicatesNeedProof(t *testing.T) {
	p, more := profileids.Row{ID: profileidstest.DerivedID(1), Series: 1, TimeNanos: 1, Total: 1}, profile(7, 7)
	changed := func(change func(*profileids.Row)) []profileids.Row {
		other := p
		change(&other)
		return []profileids.Row{other}
	}
	for name, c := range map[string]struct {
		own rows
		// The field deleted says whether the block may be deleted, and compacted whether the other block can have
		// been made from it, or from its sources.
		deleted, compacted bool
		// retried says whether a segment with these profiles is a failed upload.
		retried bool
	}{
		"the same profile":               {own: rows{"a/x": {p}}, deleted: true, compacted: true},
		"another id":                     {own: rows{"a/x": changed(func(r *profileids.Row) { r.ID[0]++ })}, retried: true},
		"another time":                   {own: rows{"a/x": changed(func(r *profileids.Row) { r.TimeNanos++ })}},
		"another series":                 {own: rows{"a/x": changed(func(r *profileids.Row) { r.Series++ })}},
		"other values":                   {own: rows{"a/x": changed(func(r *profileids.Row) { r.Total++ })}},
		"other contents":                 {own: rows{"a/x": changed(func(r *profileids.Row) { r.Content++ })}},
		"another instance":               {own: rows{"a/x": changed(func(r *profileids.Row) { r.ID[0]++; r.Content++ })}},
		"another service":                {own: rows{"a/y": {p}}},
		"a retry beside another service": {own: rows{"a/x": {p, more}, "a/y": {p}}},
		"retries beside a new profile":   {own: rows{"a/x": {p, more, profile(8, 8)}}},
		"twice":                          {own: rows{"a/x": {p, p}}, compacted: true},
		"compaction has dropped one":     {own: rows{"a/x": {p, more}, "a/y": {{Series: more.Series, TimeNanos: more.TimeNanos}}}, compacted: true},
	} {
		scene := func(t *testing.T, level uint32) (bucket objects.Bucket, own, other *metastorev1.BlockMeta) {
			bucket = folder(t)
			return bucket, storeRows(t, bucket, level, 2, c.own), storeRows(t, bucket, 1, 1, rows{"a/x": {p, more}, "a/y": {more}, "a/z": {p}})
		}
		t.Run(name, func(t *testing.T) {
			for level := range uint32(2) {
				bucket, own, other := scene(t, level)
				if found, repeats := check(t, bucket, newFakeIndex(own, other)); (len(repeats) > 0) != c.deleted {
					t.Errorf("level %d: the repair removes %v after %v", level, repeats, found)
				}
				found, leftover := findings{}, false
				o := options(found)
				o.Leftover = func(rebuild.Leftover) { leftover = true }
				if _, err := rebuild.Check(t.Context(), bucket, newFakeIndex(other), o); err != nil || leftover != c.deleted {
					t.Errorf("level %d: the search for leftovers gives %v, %v", level, found, err)
				}
				// A block that is mostly a duplicate is not added either, but its verdict makes the command fail.
				found, _ = run(t, bucket, newFakeIndex(other), nil)
				verdict := found[nameOf(own)]
				if leftOut := verdict != added && verdict != overlapping; leftOut != (c.compacted || c.retried && level == 0) {
					t.Errorf("level %d: the rebuild gives %s", level, verdict)
				}
			}
			bucket, own, other := scene(t, 0)
			index := newFakeIndex(own, other)
			if found := catchUp(t, bucket, index, false); (index.blocks[nameOf(own)] == nil) != c.compacted {
				t.Errorf("the catch-up gives %v", found)
			}
		})
	}
}

func TestDamagedCopyDoesNotAllowARepair(t *testing.T) {
	bucket := folder(t)
	own, other := storeRows(t, bucket, 1, 2, rows{"a/x": {profile(1, 1)}}), storeRows(t, bucket, 1, 1, rows{"a/x": {profile(1, 1), profile(2, 1)}})
	other.Size++
	if found, repeats := check(t, bucket, newFakeIndex(own, other)); len(repeats) > 0 || found[nameOf(other)] != rebuild.Resized {
		t.Errorf("the repair removes %v after %v", repeats, found)
	}
}

// A client has sent a profile twice, and only the first segment was compacted. The second one has the only copy of another tenant's data.
func TestRetryDoesNotMakeASegmentCompacted(t *testing.T) {
	bucket, retried := folder(t), []profileids.Row{profile(1, 1)}
	first, result := storeRows(t, bucket, 0, 1, rows{"a/x": retried}), storeRows(t, bucket, 1, 1, rows{"a/x": retried})
	second := storeRows(t, bucket, 0, 2, rows{"a/x": retried, "b/x": {profile(2, 1)}})
	found, counts := run(t, bucket, newFakeIndex(result), nil)
	if found[nameOf(first)] != rebuild.Compacted || found[nameOf(second)] != overlapping || counts.OverlapLoses != 1 || counts.Unproven > 0 {
		t.Errorf("the rebuild gives %v, %d of them unproven", found, counts.Unproven)
	}
	if found := catchUp(t, bucket, newFakeIndex(first, second, result), false); found[nameOf(first)] != rebuild.Replaced || found[nameOf(second)] != indexed {
		t.Errorf("the catch-up gives %v", found)
	}
	// Without the first segment, the bucket looks the same as after the loss of the other tenant's result.
	if err := bucket.Delete(t.Context(), nameOf(first)); err != nil {
		t.Fatal(err)
	}
	if found, _ := run(t, bucket, newFakeIndex(result), nil); found[nameOf(second)] != overlapping {
		t.Errorf("without the first segment the rebuild gives %v", found)
	}
}

// Replicas without a label of their own send profiles with the same series and time, of which compaction keeps one.
func TestDroppedProfilesRaiseNoDoubt(t *testing.T) {
	bucket, kept, dropped := folder(t), profile(1, 1), profile(1, 1)
	dropped.Total++
	segment := storeRows(t, bucket, 0, 2, rows{"a/x": {kept}, "b/x": {dropped}})
	index := newFakeIndex(storeRows(t, bucket, 1, 1, rows{"a/x": {kept}}), storeRows(t, bucket, 1, 1, rows{"b/x": {kept}}))
	if found, counts := run(t, bucket, index, nil); found[nameOf(segment)] != rebuild.Compacted || counts.Unproven > 0 {
		t.Errorf("the rebuild gives %v, %d of them unproven", found, counts.Unproven)
	}
}

// Two segments may be created in the same millisecond. A result is not unfinished because the other one is indexed.
func TestUnfinishedNeedsProof(t *testing.T) {
	bucket := folder(t)
	segment, result := storeRows(t, bucket, 0, 1, rows{"a/x": {profile(1, 1)}}), storeRows(t, bucket, 1, 1, rows{"a/x": {profile(1, 2)}})
	if found, _ := run(t, bucket, newFakeIndex(segment), nil); found[nameOf(result)] != added {
		t.Error(found)
	}
}

func TestVerdictsByTimesAreReported(t *testing.T) {
	for verdict, c := range map[rebuild.Verdict][2]*metastorev1.BlockMeta{
		rebuild.Compacted:  {block("a", 1, 1, 5, 9, "a/x"), block("", 1, 0, 6, 7, "a/x")},
		rebuild.Unfinished: {block("", 1, 0, 5, 6, "a/x"), block("a", 1, 1, 5, 9, "a/x")},
		rebuild.Repeated:   {block("a", 1, 1, 5, 9, "a/x"), block("a", 1, 1, 6, 8, "a/x")},
	} {
		bucket := folder(t)
		wantUnproven(t, bucket, newFakeIndex(store(t, bucket, c[0])), store(t, bucket, c[1]), verdict, "profiles")
	}
}

// wantUnproven checks that a rebuild reports exactly one unproven verdict.
func wantUnproven(t *testing.T, bucket objects.Bucket, index *fakeIndex, b *metastorev1.BlockMeta, verdict rebuild.Verdict, detail string) {
	t.Helper()
	var got rebuild.Finding
	_, counts := run(t, bucket, index, func(o *rebuild.Options) {
		o.Found = func(f rebuild.Finding) {
			if f.Object == nameOf(b) {
				got = f
			}
		}
	})
	if got.Verdict != verdict || !got.Unproven || !strings.Contains(got.Detail, detail) || counts.Unproven != 1 {
		t.Errorf("got %+v and %d unproven verdicts, want %s", got, counts.Unproven, verdict)
	}
}

// deleting returns the option that all data of a service, or of a tenant, was deleted.
func deleting(tenant, service string) func(*rebuild.Options) {
	return func(o *rebuild.Options) {
		o.Tombstones.Removed.NoteDeletion(backup.Deletion{Tenant: tenant, Service: service, Until: math.MaxInt64}.Message())
	}
}

// A result that was made after a service's deletion lacks that service, and must still replace its source. If the deletion
// is unknown, the operator decides about the service, and the other services count once meanwhile.
func TestResultWithoutADeletedService(t *testing.T) {
	for level := range uint32(2) {
		bucket := folder(t)
		source := storeRows(t, bucket, level, 2, rows{"a/gone": {profile(1, 1), profile(2, 2)}, "a/kept": {profile(3, 3)}})
		result := storeRows(t, bucket, level+1, 1, rows{"a/kept": {profile(3, 3), profile(4, 4)}})
		found, counts := run(t, bucket, newFakeIndex(result), deleting("a", "gone"))
		if found[nameOf(source)] != rebuild.Compacted || counts.Unproven > 0 {
			t.Errorf("level %d, with the deletion known: %v, %d unproven", level, found, counts.Unproven)
		}
		for service, want := range map[string]rebuild.Verdict{"gone": rebuild.Replaced, "another": overlapping} {
			index := newFakeIndex(source)
			found := catchUp(t, bucket, index, false, deleting("a", service))
			if found[nameOf(source)] != want || len(index.blocks) != 1 || index.blocks[nameOf(result)] == nil {
				t.Errorf("level %d, with %s deleted: the catch-up gives %v", level, service, found)
			}
		}

		// A complete result in between, which the rewrite has replaced, changes nothing.
		chain := folder(t)
		first := storeRows(t, chain, level, 2, rows{"a/gone": {profile(1, 1)}, "a/kept": {profile(3, 3)}})
		storeRows(t, chain, level+1, 1, rows{"a/gone": {profile(1, 1)}, "a/kept": {profile(3, 3), profile(4, 4)}})
		last := storeRows(t, chain, level+2, 0, rows{"a/kept": {profile(3, 3), profile(4, 4)}})
		index := newFakeIndex(first)
		if found := catchUp(t, chain, index, false, deleting("a", "gone")); len(index.blocks) != 1 || index.blocks[nameOf(last)] == nil {
			t.Errorf("level %d, with a result in between: the catch-up gives %v", level, found)
		}

		// The result may have been made from this block instead, so the first one is not given up.
		storeRows(t, bucket, level, 1, rows{"a/kept": {profile(3, 3)}})
		want := []rebuild.Verdict{indexed, overlapping}[level]
		if found := catchUp(t, bucket, newFakeIndex(source), false); found[nameOf(source)] != want {
			t.Errorf("level %d, after a retry: the catch-up gives %v", level, found)
		}
	}
}

// The index must get a block's deleted service too, or it would never have the object rewritten.
func TestRebuildAddsTheWholeFooter(t *testing.T) {
	bucket, index := folder(t), newFakeIndex()
	lost := storeRows(t, bucket, 3, 1, rows{"a/gone": {profile(1, 1)}, "a/kept": {profile(2, 2)}})
	run(t, bucket, index, func(o *rebuild.Options) {
		o.Tombstones.Removed.Services.Add("a", &raftlogv1.DeletedService{Service: "gone", Until: math.MaxUint64})
	})
	if got := index.blocks[nameOf(lost)]; len(got.GetDatasets()) != 2 {
		t.Errorf("the index got %v", got)
	}
}

// A segment whose only data of one tenant was a deleted service must still go, or its other tenants would count twice.
func TestSegmentOfARewrittenResult(t *testing.T) {
	bucket := folder(t)
	segment := storeRows(t, bucket, 0, 3, rows{"a/gone": {profile(1, 1)}, "b/x": {profile(2, 2)}})
	storeRows(t, bucket, 1, 2, rows{"a/gone": {profile(1, 1)}, "a/kept": {profile(3, 3)}})
	storeRows(t, bucket, 2, 1, rows{"a/kept": {profile(3, 3)}})
	storeRows(t, bucket, 2, 0, rows{"b/x": {profile(2, 2)}})
	index := newFakeIndex(segment)
	if found := catchUp(t, bucket, index, false); len(index.blocks) != 2 || index.blocks[nameOf(segment)] != nil {
		t.Errorf("the catch-up gives %v", found)
	}
}

// A rebuild or an undo may run while the cluster does not know a deletion. It must not add a block beside its rewritten copy.
func TestRewrittenBlockStaysOut(t *testing.T) {
	for level := range uint32(2) {
		bucket := folder(t)
		source := storeRows(t, bucket, level, 1, rows{"a/gone": {profile(1, 1), profile(2, 2)}, "a/kept": {profile(3, 3)}})
		rewritten := storeRows(t, bucket, level+1, 1, rows{"a/kept": {profile(3, 3), profile(4, 4)}})
		if level > 0 { // Another job has compacted one of the same segments.
			storeRows(t, bucket, level, 2, rows{"a/kept": {profile(3, 3)}})
		}
		for _, index := range []*fakeIndex{newFakeIndex(rewritten), newFakeIndex()} {
			found, counts := run(t, bucket, index, nil)
			if found[nameOf(source)] != overlapping || counts.Unproven != 0 || index.blocks[nameOf(rewritten)] == nil {
				t.Errorf("level %d: %v, %d unproven", level, found, counts.Unproven)
			}
		}
	}
}

// The last segment has no result for c once its service is deleted. The job's other results must be used all the same.
func TestCompletedJobGetsItsResultsBack(t *testing.T) {
	for name, restored := range map[string]bool{"catch-up": true, "rebuild": false} {
		bucket, index := folder(t), newFakeIndex()
		storeRows(t, bucket, 0, 1, rows{"a/x": {profile(1, 1)}, "c/kept": {profile(2, 2)}})
		storeRows(t, bucket, 0, 2, rows{"a/x": {profile(3, 3)}, "b/x": {profile(4, 4)}})
		storeRows(t, bucket, 0, 3, rows{"b/x": {profile(5, 5)}, "c/gone": {profile(6, 6)}})
		storeRows(t, bucket, 1, 1, rows{"c/kept": {profile(2, 2)}, "c/gone": {profile(6, 6)}})
		want := []string{
			nameOf(storeRows(t, bucket, 1, 1, rows{"a/x": {profile(1, 1), profile(3, 3)}})),
			nameOf(storeRows(t, bucket, 1, 1, rows{"b/x": {profile(4, 4), profile(5, 5)}})),
			nameOf(storeRows(t, bucket, 2, 1, rows{"c/kept": {profile(2, 2)}})),
		}
		found, _ := run(t, bucket, index, func(o *rebuild.Options) {
			deleting("c", "gone")(o)
			if restored {
				o.Restored = &rebuild.Restored{Index: index, At: epoch}
			}
		})
		if !slices.Equal(slices.Sorted(maps.Keys(index.blocks)), want) {
			t.Errorf("the %s gives %v", name, found)
		}
	}
}

// An abandoned result is no source of the blocks that hold its profiles. A deleted service must not make it look mostly unique.
func TestAbandonedResultWithADeletedService(t *testing.T) {
	bucket := folder(t)
	abandoned := storeRows(t, bucket, 1, 1, rows{"a/gone": {profile(1, 1), profile(2, 2), profile(5, 5)}, "a/kept": {profile(3, 3), profile(4, 4)}})
	storeRows(t, bucket, 1, 2, rows{"a/kept": {profile(3, 3), profile(6, 6)}})
	storeRows(t, bucket, 2, 3, rows{"a/kept": {profile(4, 4), profile(7, 7)}})
	index := newFakeIndex()
	if found := catchUp(t, bucket, index, false, deleting("a", "gone")); found[nameOf(abandoned)] != rebuild.Repeated || len(index.blocks) != 2 {
		t.Errorf("the catch-up gives %v", found)
	}
	if found, counts := run(t, bucket, index, nil); found[nameOf(abandoned)] != overlapping || len(index.blocks) != 2 {
		t.Errorf("without the deletion a later rebuild gives %v, %d unproven", found, counts.Unproven)
	}

	// A block that is dropped in favour of the abandoned result must not lose its profiles, whether its segment is left or not.
	for _, withSegment := range []bool{false, true} {
		bucket, index := folder(t), newFakeIndex()
		abandoned := storeRows(t, bucket, 1, 1, rows{"a/gone": {profile(1, 1)}, "a/x": {profile(2, 2)}, "a/y": {profile(3, 3), profile(5, 5)}})
		storeRows(t, bucket, 1, 2, rows{"a/x": {profile(2, 2), profile(4, 4), profile(6, 6)}})
		other := storeRows(t, bucket, 1, 3, rows{"a/y": {profile(3, 3), profile(5, 5)}})
		if withSegment {
			storeRows(t, bucket, 0, 3, rows{"a/y": {profile(3, 3)}})
		}
		if found := catchUp(t, bucket, index, false); index.blocks[nameOf(abandoned)] == nil && index.blocks[nameOf(other)] == nil {
			t.Errorf("with the segment %t: the catch-up gives %v", withSegment, found)
		}
	}
}
