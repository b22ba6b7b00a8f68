package removed_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	day   = 24 * time.Hour
	shard = 3
)

// noon is the start of a partition.
var noon = time.Date(2027, 1, 20, 12, 0, 0, 0, time.UTC)

// block returns a block with a dataset for each "tenant/service", and data from its creation until end.
func block(level uint32, created, end time.Time, services ...string) *metastorev1.BlockMeta {
	b := &metastorev1.BlockMeta{
		Id: ulid.MustNew(ulid.Timestamp(created), nil).String(), Shard: shard, CompactionLevel: level,
		MinTime: created.UnixMilli(), MaxTime: end.UnixMilli(), StringTable: []string{""},
	}
	for _, name := range services {
		tenant, service, _ := strings.Cut(name, "/")
		at := int32(len(b.StringTable))
		b.StringTable = append(b.StringTable, tenant, service)
		b.Datasets = append(b.Datasets, &metastorev1.Dataset{Tenant: at, Name: at + 1, MinTime: b.MinTime, MaxTime: b.MaxTime})
	}
	if level > 0 {
		b.Tenant = 1
	}
	return b
}

func nameOf(b *metastorev1.BlockMeta) string {
	return blockobject.Of(b.TenantName(), b.Shard, b.CompactionLevel, ulid.MustParse(b.Id)).Name()
}

func everywhere() []*clusterv1.RangeRef {
	return []*clusterv1.RangeRef{{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT}, {Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}}
}

func want(t *testing.T, f *removed.Facts, what string, b *metastorev1.BlockMeta, uploaded time.Time, causes ...removed.Cause) {
	t.Helper()
	if got := f.Judge(b, uploaded); !slices.Equal(got, causes) {
		t.Errorf("%s: the causes are %d, want %d", what, got, causes)
	}
}

// TestExample is the worked example of DESIGN.md.
func TestExample(t *testing.T) {
	var f removed.Facts
	f.NoteDeletion(&raftlogv1.DeletedService{Tenant: "trial", Until: uint64(noon.UnixMilli())})
	f.NoteDeletion(&raftlogv1.DeletedService{Tenant: "shop", Service: "cart", Until: uint64(noon.UnixMilli())})
	f.Add(&removed.Record{
		Written: noon, Ranges: everywhere(), Passed: noon, Period: 31 * day, Periods: map[string]time.Duration{"lab": 7 * day},
	})
	old := noon.Add(-10 * day)
	segment := block(0, old, old, "trial/web", "shop/cart", "shop/pay", "lab/api")
	want(t, &f, "the segment", segment, old, removed.Deleted, removed.Deleted, removed.Kept, removed.Expired)
	causes := f.Judge(segment, old)
	if whole := causes.Whole(segment); whole != removed.Kept {
		t.Errorf("the whole segment has the cause %d", whole)
	}
	if rest := causes.Without(segment, removed.Deleted, removed.Expired).Datasets; len(rest) != 1 || rest[0] != segment.Datasets[2] {
		t.Errorf("what is left is %v", rest)
	}
	if visible := f.Visible(segment); len(visible.Datasets) != 2 || len(segment.Datasets) != 4 {
		t.Errorf("%d of %d datasets are visible, want 2 of 4", len(visible.Datasets), len(segment.Datasets))
	}
	rest := block(0, old, old, "trial/web", "shop/cart", "shop/", "lab/api")
	if whole := f.Judge(rest, old).Whole(rest); whole != removed.Expired {
		t.Errorf("without shop/pay the cause is %d, want the least certain one of the named datasets", whole)
	}
}

func TestDeletionsSpareLaterData(t *testing.T) {
	const ms = time.Millisecond
	before := noon.Add(-time.Hour)
	for service, margin := range map[string]time.Duration{"": 0, "cart": time.Minute} {
		var f removed.Facts
		d := &raftlogv1.DeletedService{Tenant: "shop", Service: service, Until: uint64(noon.UnixMilli())}
		earlier := &raftlogv1.DeletedService{Tenant: "shop", Service: service, Until: d.Until - 1}
		if f.NoteDeletion(earlier); f.Knows(d) {
			t.Error("an earlier cutoff stands for a later one")
		}
		f.NoteDeletion(d)
		if f.NoteDeletion(earlier); !f.Knows(d) || !f.Knows(earlier) {
			t.Error("an earlier cutoff has replaced a later one")
		}
		end := noon.Add(margin)
		want(t, &f, "created at the cutoff", block(1, noon, end, "shop/cart"), noon, removed.Deleted)
		want(t, &f, "created later", block(1, noon.Add(ms), noon, "shop/cart"), noon, removed.Kept)
		want(t, &f, "another tenant", block(1, before, before, "lab/cart"), noon, removed.Kept)
		want(t, &f, "compacted across the cutoff", block(1, before, end.Add(ms), "shop/cart"), noon, removed.Spanned)
		want(t, &f, "uploaded just before", block(1, before, end.Add(ms), "shop/cart"), noon.Add(ms-time.Minute), removed.Spanned)
		want(t, &f, "dated ahead by its client", block(1, before, noon.Add(day), "shop/cart"), noon.Add(-time.Minute), removed.Deleted)
		want(t, &f, "a segment that was open", block(0, noon, noon.Add(day), "shop/cart"), noon.Add(time.Second), removed.Deleted)
	}
}

func TestWindow(t *testing.T) {
	var f removed.Facts
	from, to := noon.Add(-3*time.Hour), noon.Add(-2*time.Hour)
	f.NoteDeletion(&raftlogv1.DeletedService{
		Tenant: "shop", Service: "cart", Until: uint64(noon.UnixMilli()), From: from.UnixMilli(), To: to.UnixMilli(),
	})
	want(t, &f, "inside", block(2, to, noon, "shop/cart", "shop/pay"), noon, removed.Deleted, removed.Kept)
	want(t, &f, "outside", block(2, to.Add(time.Millisecond), noon, "shop/cart"), noon, removed.Kept)
}

func TestExpiryNeedsAPassThatGotPastTheData(t *testing.T) {
	record := removed.Record{
		Written: noon, Ranges: everywhere(), Passed: noon, Period: day,
		Periods: map[string]time.Duration{"kept": 0, "long": 2 * day}, Patterns: []string{"team-*"},
	}
	var f removed.Facts
	f.Add(&record)
	limit := noon.Add(-day)
	last := limit.Add(-time.Millisecond)
	want(t, &f, "the last expired moment", block(3, last, last, "shop/cart"), noon, removed.Expired)
	want(t, &f, "the next partition", block(3, limit, last, "shop/cart"), noon, removed.Kept)
	want(t, &f, "later data", block(3, last, limit, "shop/cart"), noon, removed.Kept)
	want(t, &f, "uploaded after the pass", block(3, last, last, "shop/cart"), noon.Add(time.Second), removed.Kept)
	want(t, &f, "other periods", block(0, last, last, "kept/a", "long/a", "team-1/a", "shop/a"), noon,
		removed.Kept, removed.Kept, removed.Kept, removed.Expired)

	// After an undo, or while an approval is pending, the record of the range's owner has no periods.
	_, point := clusterv1.BlockPoint("shop", shard)
	owned := []*clusterv1.RangeRef{{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Lo: point, Hi: point + 1}}
	f.Add(&removed.Record{Written: noon.Add(-time.Second), Ranges: owned})
	want(t, &f, "beside an older record", block(3, last, last, "shop/cart"), last, removed.Expired)
	f.Add(&removed.Record{Written: noon.Add(time.Second), Ranges: []*clusterv1.RangeRef{{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}}})
	want(t, &f, "beside a record of streams", block(3, last, last, "shop/cart"), last, removed.Expired)
	f.Add(&removed.Record{Written: noon.Add(time.Second), Ranges: owned})
	want(t, &f, "beside a newer record", block(0, last, last, "shop/cart", "lab/api"), last, removed.Kept, removed.Expired)
}

// This is the example of Facts.expired.
func TestSuccessorDoesNotExpireWhatItNeverSaw(t *testing.T) {
	takenOver := noon.Add(-2 * day)
	var f removed.Facts
	f.Add(&removed.Record{Written: noon, Ranges: everywhere(), Passed: noon, Period: 31 * day, Inherited: takenOver})
	judge := func(what string, days time.Duration, uploaded time.Time, cause removed.Cause) {
		t.Helper()
		at := noon.Add(-days * day)
		want(t, &f, what, block(3, at, at, "shop/cart"), uploaded, cause)
	}
	earlier := takenOver.Add(-time.Hour)
	judge("within the period at the takeover", 32, earlier, removed.Expired)
	judge("uploaded since the takeover", 40, takenOver, removed.Expired)
	judge("without an earlier record", 100, earlier, removed.Kept)
	f.Add(&removed.Record{Written: takenOver, Ranges: everywhere(), Passed: takenOver, Period: 90 * day})
	judge("within the earlier period", 40, earlier, removed.Kept)
	judge("past both periods", 100, earlier, removed.Expired)

	later := noon.Add(time.Hour)
	f.Add(&removed.Record{Written: later, Ranges: everywhere(), Passed: noon, Period: 365 * day, Inherited: noon})
	judge("within a longer period of today", 100, earlier, removed.Kept)
	f.Add(&removed.Record{Written: later.Add(time.Hour), Ranges: everywhere(), Inherited: noon})
	f.Add(&removed.Record{Written: later.Add(time.Minute), Ranges: everywhere(), Passed: noon, Period: day})
	judge("after an undo", 100, earlier, removed.Kept)

	// A partition that the successor has removed takes its sources along.
	f = removed.Facts{}
	folders := map[string]time.Time{removed.Folder("shop", shard): noon.Add(-31 * day)}
	f.Add(&removed.Record{Written: noon, Ranges: everywhere(), Passed: noon, Period: 31 * day, Inherited: noon, Folders: folders})
	old := noon.Add(-40 * day)
	want(t, &f, "a source of a removed partition", block(0, old, old, "shop/cart"), earlier, removed.Expired)
}

func TestTheMostCertainCauseCounts(t *testing.T) {
	old := noon.Add(-10 * day)
	var f removed.Facts
	spanning, segment := block(2, old, old.Add(time.Hour), "shop/cart"), block(0, old, old, "lab/api")
	f.NoteDeletion(&raftlogv1.DeletedService{Tenant: "shop", Until: uint64(old.UnixMilli())})
	for _, end := range []*int64{&spanning.MaxTime, &spanning.Datasets[0].MaxTime} {
		kept := *end
		*end = old.UnixMilli()
		want(t, &f, "later data by one of its times", spanning, noon, removed.Spanned)
		*end = kept
	}
	if f.Listed(spanning) != spanning || f.Listed(nil) != nil {
		t.Error("a tenant's deletion hides a block that the index still lists")
	}
	onlyOld := block(2, old, old, "shop/cart")
	if f.Listed(onlyOld) != onlyOld || len(f.Listed(block(0, old, old, "shop/cart")).Datasets) > 0 {
		t.Error("a tenant's deletion must hide datasets of listed segments only")
	}

	ofGroup := removed.Record{Written: noon, Ranges: everywhere(), Objects: []string{nameOf(segment)}}
	f.Add(&ofGroup)
	f.Add(&removed.Record{Written: noon.Add(time.Second), Ranges: everywhere()})
	want(t, &f, "named before an undo", segment, old, removed.Kept)

	folders := map[string]time.Time{removed.Folder("", shard): noon.Add(-day)}
	f.Add(&removed.Record{Written: noon.Add(time.Minute), Ranges: everywhere(), Passed: noon, Period: day, Folders: folders})
	want(t, &f, "spanned and expired", spanning, noon, removed.Expired)
	want(t, &f, "expired and swept", segment, noon, removed.Swept)
	if folder := removed.Folder("", shard); !strings.HasPrefix(nameOf(segment), folder) {
		t.Errorf("%s is not in %s", nameOf(segment), folder)
	}
}

func TestRecordedTombstones(t *testing.T) {
	old := noon.Add(-day)
	named, neighbour := block(3, old, old, "big/a"), block(3, old.Add(time.Minute), old, "big/a")
	left := block(1, old, old, "moved/a")
	bucket, err := objects.OpenFolder(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for id, r := range map[string]removed.Record{
		"group-2": {
			Ranges: everywhere(), Objects: []string{"z", nameOf(named), "a", "y"},
			Folders: map[string]time.Time{removed.Folder("shop", shard): old},
		},
		"migration-1-0": {Objects: []string{nameOf(left), nameOf(named)}},
	} {
		if err := r.Put(t.Context(), bucket, id, noon); err != nil {
			t.Fatal(err)
		}
	}
	var f removed.Facts
	if err := f.ReadRecords(t.Context(), bucket, true); err != nil {
		t.Fatal(err)
	}
	last, later := old.Add(-time.Millisecond), noon.Add(time.Second)
	want(t, &f, "named", named, noon, removed.Swept)
	want(t, &f, "named, but written again", named, later, removed.Kept)
	want(t, &f, "not named", neighbour, noon, removed.Kept)
	want(t, &f, "in a removed partition", block(3, last, noon, "shop/a"), noon, removed.Swept)
	want(t, &f, "in the next partition", block(3, old, old, "shop/a"), noon, removed.Kept)
	want(t, &f, "a source of a removed partition", block(0, last, last, "shop/a", "big/a"), noon, removed.Expired, removed.Kept)
	want(t, &f, "left behind", left, noon, removed.LeftBehind)
	want(t, &f, "left behind, but written again", left, later, removed.Kept)

	if err := f.ReadRecords(t.Context(), bucket, false); err != nil {
		t.Fatal(err)
	}
	want(t, &f, "in an undo", block(3, last, last, "shop/a"), noon, removed.Kept)
	want(t, &f, "left behind, in an undo", left, noon, removed.LeftBehind)

	if err := bucket.Put(t.Context(), removed.Prefix+"group-2.json", []byte("{")); err != nil {
		t.Fatal(err)
	}
	if err := f.ReadRecords(t.Context(), bucket, true); err == nil || !strings.Contains(err.Error(), "group-2.json") {
		t.Errorf("a corrupt record gives the error %v", err)
	}
}
