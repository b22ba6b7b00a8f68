package rebuild_test

import (
	"context"
	"errors"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// lagging is a bucket whose listings lack one object.
type lagging struct {
	objects.Bucket
	unlisted string
}

func (l lagging) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	return func(yield func(objects.Entry, error) bool) {
		for entry, err := range l.Bucket.List(ctx, options) {
			if entry.Name != l.unlisted && !yield(entry, err) {
				return
			}
		}
	}
}

func TestUnlistedResultKeepsAFailedOneOut(t *testing.T) {
	bucket := folder(t)
	failed := storeProfiles(t, bucket, made{level: 1, job: 1, seconds: seconds(1, 3)})
	result := storeProfiles(t, bucket, made{level: 2, job: 2, seconds: seconds(1, 9)})
	if found, _ := run(t, lagging{bucket, nameOf(result)}, newFakeIndex(result), nil); found[nameOf(failed)] != rebuild.Compacted {
		t.Error(found)
	}
}

// Ids in another order would make the index open most of the tenant's index shards for each lookup.
func TestAbsentBlocksAreLookedUpOnceAndInOrder(t *testing.T) {
	blocks := []*metastorev1.BlockMeta{block("t", 1, 0, 0, 1, "t/x")} // This segment belongs to a tenant.
	for i := range 2 * rebuild.LookupMax {
		blocks = append(blocks, block("a", 1, 3, 1+i, 2+i, "a/x"))
	}
	index := newFakeIndex(blocks...)
	counts, err := rebuild.Check(t.Context(), folder(t), index, options(findings{}))
	if err != nil || counts.Verdicts[rebuild.Absent] != uint64(len(blocks)) {
		t.Fatal(counts, err)
	}
	ids := slices.DeleteFunc(slices.Concat(index.lookups...), func(id string) bool { return id == blocks[0].Id })
	if len(index.lookups) != 3 || !slices.IsSorted(ids) {
		t.Errorf("%d lookups asked for %v", len(index.lookups), ids)
	}
}

func TestDiscardedResultDoesNotHideItsSource(t *testing.T) {
	bucket := folder(t)
	source := storeProfiles(t, bucket, made{level: 1, job: 1, seconds: seconds(1, 3)})
	result := storeProfiles(t, bucket, made{level: 2, job: 2, seconds: seconds(1, 9)})
	found, _ := run(t, bucket, newFakeIndex(), func(o *rebuild.Options) {
		o.Tombstones.Note(&metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{Tenant: "a", Shard: 1, CompactionLevel: 2, Blocks: []string{result.Id}}})
	})
	if found[nameOf(source)] != rebuild.Added || found[nameOf(result)] != rebuild.Tombstoned {
		t.Error(found)
	}
}

func TestNothingIsAddedAfterARecoveryHasBegun(t *testing.T) {
	bucket, index, begun := folder(t), newFakeIndex(), errors.New("a recovery has begun")
	storeProfiles(t, bucket, made{level: 1, seconds: seconds(1, 3)})
	o := options(findings{})
	o.MayChange = func(context.Context) error { return begun }
	if _, err := rebuild.Run(t.Context(), bucket, index, o); !errors.Is(err, begun) || len(index.added) > 0 {
		t.Errorf("added %v, with the error %v", index.added, err)
	}
}

// A job has written only tenant a's result. Its first source is older than -since, which must not pass for that source's deletion.
func TestUnselectedSourceProvesNoCompletion(t *testing.T) {
	first, second := push{"a/x", 1, 1}, push{"a/x", 2, 2}
	bucket := folder(t)
	names := put(t, bucket, &lived{"", 0, 1, 1, []push{first}}, &lived{"", 0, 2, 2, []push{second, {"b/x", 2, 2}}}, &lived{"a", 1, 1, 3, []push{first, second}})
	if found, _ := run(t, bucket, newFakeIndex(), func(o *rebuild.Options) { o.Since = epoch.Add(2 * time.Second) }); found[names[1]] != rebuild.Added {
		t.Error(found)
	}
}

// A worker has finished its job after the loss of the cluster, shortly before the rebuild.
func TestYoungResultDoesNotHideOldData(t *testing.T) {
	bucket := folder(t)
	source := storeProfiles(t, bucket, made{level: 1, seconds: seconds(1, 3)})
	result := storeProfiles(t, bucket, made{level: 2, seconds: seconds(1, 3)})
	if err := os.Chtimes(filepath.Join(bucket.Path(), nameOf(source)), epoch, epoch); err != nil {
		t.Fatal(err)
	}
	if found, _ := run(t, bucket, newFakeIndex(), func(o *rebuild.Options) { o.MinAge = time.Hour }); found[nameOf(result)] != added {
		t.Error(found)
	}
}

// A check holds all blocks of a shard, and labels are most of their memory.
func TestCheckKeepsNoLabels(t *testing.T) {
	labelled := block("a", 1, 3, 1, 2, "a/x")
	labelled.StringTable = append(labelled.StringTable, "pod")
	labelled.Datasets[0].Labels = []int32{1, int32(len(labelled.StringTable) - 1), 1}
	var kept *metastorev1.BlockMeta
	o := options(findings{})
	o.Absent = func(block *metastorev1.BlockMeta) { kept = block }
	if _, err := rebuild.Check(t.Context(), folder(t), newFakeIndex(labelled), o); err != nil {
		t.Fatal(err)
	}
	if d := kept.Datasets[0]; len(kept.StringTable) != 3 || d.Labels != nil || kept.TenantName() != "a" || kept.StringAt(d.Name) != "x" {
		t.Errorf("the check has kept %v", kept)
	}
}
