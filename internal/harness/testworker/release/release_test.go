package release_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/merge"
	"github.com/skerrydb/skerry/internal/harness/synthetic"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// block returns a block of the nth millisecond. Each dataset, written as tenant/service, has ten bytes. Each tenant
// also gets an index of one byte.
func block(n int64, tenant string, level uint32, datasets ...string) *metastorev1.BlockMeta {
	b := &metastorev1.BlockMeta{
		Id: ulid.MustNew(uint64(n), nil).String(), Shard: 3, CompactionLevel: level, StringTable: []string{""},
	}
	ref := func(text string) int32 {
		if !slices.Contains(b.StringTable, text) {
			b.StringTable = append(b.StringTable, text)
		}
		return int32(slices.Index(b.StringTable, text))
	}
	b.Tenant = ref(tenant)
	for _, dataset := range datasets {
		owner, service, _ := strings.Cut(dataset, "/")
		if !slices.ContainsFunc(b.Datasets, func(d *metastorev1.Dataset) bool { return d.Tenant == ref(owner) }) {
			b.Datasets = append(b.Datasets, &metastorev1.Dataset{Format: 1, Tenant: ref(owner), MaxTime: 99, Size: 1})
		}
		b.Datasets = append(b.Datasets, &metastorev1.Dataset{
			Tenant: ref(owner), Name: ref(service), MinTime: n, MaxTime: n, Size: 10,
			Labels: []int32{1, ref("service_name"), ref(service)},
		})
	}
	return b
}

// describe lists each block's tenant and level, and the labels' values, times and sizes of its datasets.
func describe(blocks []*metastorev1.BlockMeta) (text string) {
	for _, b := range blocks {
		text += fmt.Sprintf("; %s L%d", b.TenantName(), b.CompactionLevel)
		for _, d := range b.Datasets {
			text += " "
			for labels := range slices.Chunk(d.Labels, 3) {
				text += strings.TrimPrefix(b.StringAt(labels[2]), "dataset_tsdb_")
			}
			text += fmt.Sprintf(":%d-%d:%d", d.MinTime, d.MaxTime, d.Size)
		}
	}
	return text
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestResultsHaveTheShapeOfRealBlocks(t *testing.T) {
	job := &metastorev1.CompactionJob{Shard: 3}
	sources := []*metastorev1.BlockMeta{block(1, "", 0, "b/mail", "a/mail"), block(2, "", 0, "a/cart", "a/mail")}
	for join, want := range map[bool]string{
		true:  "; a L1 cart:2-2:10 mail:1-2:20 index:1-2:2; b L1 mail:1-1:10 index:1-1:1",
		false: "; a L1 cart:2-2:10 mail:1-1:10 mail:2-2:10 index:1-2:2; b L1 mail:1-1:10 index:1-1:1",
	} {
		made := merge.Blocks(job, 0, sources, join)
		if got := describe(made); got != want {
			t.Errorf("join %v: got %s, want %s", join, got, want)
		}
		for _, b := range made {
			must(t, metastorev1.ValidateBlock(b))
			index := b.Datasets[len(b.Datasets)-1]
			isLaidOut := merge.IsIndex(index) && index.Name == 0 && index.TableOfContents[0]+index.Size == b.Size
			if !isLaidOut || !synthetic.IsBlock(b) || b.Shard != 3 || ulid.MustParse(b.Id).Time() != 1 {
				t.Errorf("join %v: got %v", join, b)
			}
		}
	}
	ids := map[string]bool{}
	for _, made := range [][]*metastorev1.BlockMeta{
		merge.Blocks(job, 0, sources, true), merge.Blocks(job, 0, sources, true),
		merge.Blocks(job, 1, sources, true), merge.Blocks(job, 0, sources[:1], true),
	} {
		ids[made[0].Id], ids[made[1].Id] = true, true
	}
	if len(ids) != 6 {
		t.Errorf("%d ids, want 6: only the repeated job has the same", len(ids))
	}
}

func TestLabelSetsAreTranslated(t *testing.T) {
	source := block(1, "", 0)
	source.StringTable = []string{"", "w", "v", "k", "cart", "a"}
	source.Datasets = []*metastorev1.Dataset{
		{Tenant: 5, Name: 4, Labels: []int32{1, 3, 2, 0, 2, 3, 1, 4, 4}},
		{Tenant: 5, Name: 4, Labels: []int32{1, 3, 2, 1, 3, 1}},
	}
	made := merge.Blocks(&metastorev1.CompactionJob{}, 0, []*metastorev1.BlockMeta{source}, true)[0]
	var sets []string
	for rest := made.Datasets[0].Labels; len(rest) > 0; rest = rest[1+2*rest[0]:] {
		var set []string
		for _, ref := range rest[1 : 1+2*rest[0]] {
			set = append(set, made.StringAt(ref))
		}
		sets = append(sets, fmt.Sprint(set))
	}
	if got, want := strings.Join(sets, ""), "[k v][][k w cart cart][k w]"; got != want {
		t.Errorf("label sets %s, want %s", got, want)
	}
}

func TestRun(t *testing.T) {
	const (
		both   = "2 sources; a L2 cart:1-2:20 mail:1-1:10 index:1-2:2"
		hidden = "2 sources; a L2 cart:1-2:20 index:1-2:2"
		second = "1 sources; a L2 cart:2-2:10 index:2-2:1"
		empty  = "0 sources"
	)
	for _, c := range []struct {
		name, filter  string
		lost          int // The first objects are missing.
		writeErr      error
		v25, v24, v22 string
	}{
		{name: "only the metastore hides mail", v25: both, v24: both, v22: hidden},
		{name: "one object is lost", lost: 1, v25: second, v24: second, v22: empty},
		{name: "all objects are lost", lost: 2, v25: empty, v24: empty, v22: empty},
		{name: "an object vanishes", writeErr: fs.ErrNotExist, v25: empty, v24: empty, v22: empty},
		{name: "an upload fails", writeErr: errors.New("full"), v25: "full", v24: "full", v22: "full"},
		{name: "filter", filter: "mail|car|art", v25: "2 sources; a L1 cart:1-2:20 index:1-2:2", v24: both, v22: hidden},
		{name: "nothing is left", filter: ".*", v25: "2 sources", v24: both, v22: hidden},
	} {
		for version, want := range map[release.Version]string{{}: c.v25, release.V24Footers: c.v24, release.V22: c.v22} {
			sources := []*metastorev1.BlockMeta{block(1, "a", 1, "a/cart", "a/mail"), block(2, "a", 1, "a/cart")}
			bucket := &release.Footers{}
			must(t, bucket.Put(sources[c.lost:]...))
			job := &metastorev1.CompactionJob{
				Tenant: "a", Shard: 3, CompactionLevel: 1, SourceBlocks: []string{sources[0].Id, sources[1].Id},
			}
			if c.filter != "" {
				job.DeleteFilter = &metastorev1.DeleteFilter{ServiceNameRegex: c.filter}
			}
			w := release.Worker{Version: version, Bucket: bucket}
			w.Metastore = returning(block(1, "a", 1, "a/cart"), sources[1])
			report, err := w.Run(t.Context(), job, func(task release.Task) ([]*metastorev1.BlockMeta, error) {
				return task.Merge(0, true), c.writeErr
			})
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprint(len(report.SourceBlocks.Blocks), " sources", describe(report.NewBlocks))
			}
			if got != want {
				t.Errorf("%s, %+v: got %s, want %s", c.name, version, got, want)
			}
		}
	}
}

func TestWorkerWithoutBucketAsksTheMetastore(t *testing.T) {
	sources, footers := []*metastorev1.BlockMeta{block(1, "", 0, "a/cart"), block(2, "", 0, "a/cart")}, &release.Footers{}
	job := &metastorev1.CompactionJob{Shard: 3, SourceBlocks: []string{sources[0].Id, sources[1].Id}}
	for i, source := range sources {
		must(t, footers.Put(source))
		if got, want := footers.HasSources(job), i == 1; got != want {
			t.Errorf("with %d objects, HasSources is %v", i+1, got)
		}
	}
	report, err := release.Worker{Metastore: returning(sources[1])}.Run(t.Context(), job,
		func(task release.Task) ([]*metastorev1.BlockMeta, error) { return task.Merge(0, true), nil })
	must(t, err)
	replaced := report.SourceBlocks
	if !slices.Equal(replaced.Blocks, job.SourceBlocks[1:]) || replaced.Shard != 3 || len(report.NewBlocks) != 1 {
		t.Errorf("got %v, want the second source replaced", report)
	}
}

// returning is a metastore that has the given blocks.
func returning(blocks ...*metastorev1.BlockMeta) release.Lookup {
	return func(context.Context, *metastorev1.GetBlockMetadataRequest) (*metastorev1.GetBlockMetadataResponse, error) {
		return &metastorev1.GetBlockMetadataResponse{Blocks: blocks}, nil
	}
}

func TestJobsThatFail(t *testing.T) {
	segment, bucket := block(1, "", 0, "a/cart"), release.Folder(t.TempDir())
	job := &metastorev1.CompactionJob{Shard: 3, SourceBlocks: []string{segment.Id}}
	run := func() error {
		_, err := release.Worker{Bucket: bucket}.Run(t.Context(), job, func(release.Task) ([]*metastorev1.BlockMeta, error) {
			return nil, nil
		})
		return err
	}
	must(t, bucket.Put(segment))
	must(t, run())
	job.DeleteFilter = &metastorev1.DeleteFilter{ServiceNameRegex: "cart"}
	if run() == nil {
		t.Error("a segment was filtered")
	}
	job.DeleteFilter = nil
	must(t, bucket.Write(release.ObjectName(segment), []byte("an object without a footer")))
	if run() == nil {
		t.Error("a corrupt source was taken for a missing one")
	}
}

func TestEqualProfiles(t *testing.T) {
	for _, c := range []struct {
		version release.Version
		sources [][]string
		want    string
	}{
		{release.V25, [][]string{{"a", "A"}, {"a", "b"}}, "[a A a b] []"},
		{release.V22, [][]string{{"a", "A"}, {"a", "b"}}, "[a b] [A a]"},
		{release.V22, [][]string{{"a", "A"}}, "[a A] []"},
	} {
		if got := fmt.Sprint(c.version.Profiles(c.sources, strings.ToLower)); got != c.want {
			t.Errorf("%+v, %v: kept and dropped %s, want %s", c.version, c.sources, got, c.want)
		}
	}
}

func TestShutdown(t *testing.T) {
	for version, want := range map[release.Version]string{
		release.V25: "[begun done] 1", release.V22: "[begun done waiting] 0",
	} {
		jobs := testworker.Jobs[bool]{
			"waiting": {}, "begun": {State: true}, "done": {Result: &metastorev1.CompactedBlocks{}},
		}
		abandoned := version.Stop(jobs, func(job *testworker.Job[bool]) bool { return job.State })
		if got := fmt.Sprint(slices.Sorted(maps.Keys(jobs)), len(abandoned)); got != want {
			t.Errorf("%+v: kept and abandoned %s, want %s", version, got, want)
		}
	}
}

func TestTombstones(t *testing.T) {
	blocks := []*metastorev1.BlockMeta{
		block(1, "a", 1), block(10, "a", 2), block(20, "a", 1), block(1, "ab", 1), block(1, "", 0),
	}
	partition := func(tenant string) *metastorev1.Tombstones {
		const tenMillis = int64(10 * time.Millisecond)
		return &metastorev1.Tombstones{
			Shard: &metastorev1.ShardTombstone{Tenant: tenant, Shard: 3, Timestamp: tenMillis, Duration: tenMillis},
		}
	}
	named := &metastorev1.BlockTombstones{Tenant: "a", Shard: 3, CompactionLevel: 1, Blocks: []string{blocks[2].Id}}
	for want, tombstone := range map[string]*metastorev1.Tombstones{
		"[0 1]": partition("a"), "[4]": partition(""), "[]": partition("none"), "[2]": {Blocks: named},
	} {
		folder, footers := release.Folder(t.TempDir()), &release.Footers{}
		must(t, errors.Join(folder.Put(blocks...), footers.Put(blocks...), folder.Clean(tombstone)))
		footers.Clean(tombstone)
		for _, bucket := range []blockobject.Bucket{folder, footers} {
			var deleted []int
			for i, b := range blocks {
				if _, _, err := bucket.GetRange(t.Context(), release.ObjectName(b), 0, 1); err != nil {
					deleted = append(deleted, i)
				}
			}
			if got := fmt.Sprint(deleted); got != want {
				t.Errorf("%v deleted %s in a %T, want %s", tombstone, got, bucket, want)
			}
		}
	}
}
