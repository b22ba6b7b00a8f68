package main

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/merge"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// objectWorker writes and compacts segments like Pyroscope, but models only which profiles are in which object.
type objectWorker struct {
	t      *testing.T
	s      *serverProcess
	bucket objects.Bucket
}

// pushed holds the profiles of one service in an object.
type pushed struct {
	from, to int64
	ids      []profileids.ID
}

const objectShard = 1

// segment writes the segment for the given second. It has profiles of two tenants from the preceding ten seconds.
func (w *objectWorker) segment(second int) *metastorev1.BlockMeta {
	made := time.UnixMilli(1735787040000).Add(time.Duration(second) * time.Second)
	var id ulid.ULID
	if err := id.SetTime(ulid.Timestamp(made)); err != nil {
		w.t.Fatal(err)
	}
	id[15] = byte(second)
	data := map[string]*pushed{}
	for service, n := range map[string]int{"a/cart": 4, "a/mail": 1, "b/cart": 2} {
		of := &pushed{from: made.Add(-10 * time.Second).UnixMilli(), to: made.UnixMilli()}
		for range n {
			of.ids = append(of.ids, profileids.ID(uuid.New()))
		}
		data[service] = of
	}
	return w.write("", 0, id.String(), data)
}

func (w *objectWorker) write(tenant string, level uint32, id string, data map[string]*pushed) *metastorev1.BlockMeta {
	w.t.Helper()
	block := &metastorev1.BlockMeta{FormatVersion: 1, Id: id, Shard: objectShard, CompactionLevel: level, StringTable: []string{""}}
	ref := func(text string) int32 {
		if at := slices.Index(block.StringTable, text); at >= 0 {
			return int32(at)
		}
		block.StringTable = append(block.StringTable, text)
		return int32(len(block.StringTable) - 1)
	}
	block.Tenant = ref(tenant)
	for _, service := range slices.Sorted(maps.Keys(data)) {
		of := data[service]
		owner, name, _ := strings.Cut(service, "/")
		dataset := &metastorev1.Dataset{Tenant: ref(owner), Name: ref(name), MinTime: of.from, MaxTime: of.to, Labels: []int32{1, ref("service_name"), ref(name)}}
		block.Datasets = append(block.Datasets, dataset)
		if block.MinTime == 0 || of.from < block.MinTime {
			block.MinTime = of.from
		}
		block.MaxTime = max(block.MaxTime, of.to)
	}
	return w.store(block, data)
}

// store writes a block's object with the given profiles, and records its layout in the metadata.
func (w *objectWorker) store(block *metastorev1.BlockMeta, data map[string]*pushed) *metastorev1.BlockMeta {
	w.t.Helper()
	var content []byte
	for _, dataset := range block.Datasets {
		if merge.IsIndex(dataset) {
			dataset.TableOfContents = []uint64{uint64(len(content))}
			continue
		}
		var rows []profileids.Row
		for _, id := range data[serviceOf(block, dataset)].ids {
			rows = append(rows, profileids.Row{ID: id, Series: binary.BigEndian.Uint64(id[8:])})
		}
		content = profileidstest.Append(content, dataset, rows...)
	}
	block.MetadataOffset = uint64(len(content))
	footer, err := blockobject.Encode(block)
	if err == nil {
		content = append(content, footer...)
		block.Size = uint64(len(content))
		err = w.bucket.Put(w.t.Context(), w.name(block), content)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return block
}

func (w *objectWorker) name(block *metastorev1.BlockMeta) string {
	return blockobject.Of(blockobject.Tenant(block), block.Shard, block.CompactionLevel, parseID(w.t, block)).Name()
}

// serviceOf returns a dataset's key in a map of pushed profiles.
func serviceOf(block *metastorev1.BlockMeta, dataset *metastorev1.Dataset) string {
	return block.StringAt(dataset.Tenant) + "/" + block.StringAt(dataset.Name)
}

// read adds the profiles in a block's object to data, by tenant and service.
func (w *objectWorker) read(block *metastorev1.BlockMeta, data map[string]*pushed) {
	w.t.Helper()
	for _, dataset := range block.GetDatasets() {
		if merge.IsIndex(dataset) {
			continue
		}
		var ids []profileids.ID
		err := profileids.Each(w.t.Context(), w.bucket, w.name(block), dataset, false, func(row profileids.Row) { ids = append(ids, row.ID) })
		if err != nil {
			w.t.Fatal(err)
		}
		service := serviceOf(block, dataset)
		if data[service] == nil {
			data[service] = &pushed{from: dataset.MinTime}
		}
		of := data[service]
		of.from, of.to, of.ids = min(of.from, dataset.MinTime), max(of.to, dataset.MaxTime), append(of.ids, ids...)
	}
}

// compact writes the results of a job that no metastore has planned.
func (w *objectWorker) compact(sources ...*metastorev1.BlockMeta) []*metastorev1.BlockMeta {
	w.t.Helper()
	job := &metastorev1.CompactionJob{Shard: objectShard}
	return w.writeResults(release.Task{Job: job, Sources: sources, Level: sources[0].CompactionLevel + 1})
}

// writeResults writes a block for each tenant, with an id that is derived from the sources.
func (w *objectWorker) writeResults(task release.Task) []*metastorev1.BlockMeta {
	w.t.Helper()
	bySource := map[string][][]profileids.ID{}
	for _, source := range task.Sources {
		data := map[string]*pushed{}
		w.read(source, data)
		for service, of := range data {
			bySource[service] = append(bySource[service], of.ids)
		}
	}
	merged := map[string]*pushed{}
	for service, sources := range bySource {
		kept, _ := release.V25.Profiles(sources, func(id profileids.ID) profileids.ID { return id })
		merged[service] = &pushed{ids: kept}
	}
	made := task.Merge(0, true)
	for _, block := range made {
		w.store(block, merged)
	}
	return made
}

// runJobs runs the jobs that a response grants, and requires all their sources to have objects. It returns the reports.
func (w *objectWorker) runJobs(
	response *metastorev1.PollCompactionJobsResponse,
) (reports []*metastorev1.CompactionJobStatusUpdate, sources []*metastorev1.BlockMeta) {
	w.t.Helper()
	jobs, worker := testworker.Jobs[struct{}]{}, release.Worker{Bucket: w.bucket, NotFound: objects.ErrNotFound}
	granted, _ := jobs.Follow(response)
	for _, job := range granted {
		var err error
		job.Result, err = worker.Run(w.t.Context(), job.CompactionJob,
			func(task release.Task) ([]*metastorev1.BlockMeta, error) {
				sources = append(sources, task.Sources...)
				return w.writeResults(task), nil
			})
		if found := len(job.Result.GetSourceBlocks().GetBlocks()); err != nil || found != len(job.SourceBlocks) {
			w.t.Fatalf("job %s: %d of %d sources have objects, %v", job.Name, found, len(job.SourceBlocks), err)
		}
	}
	return jobs.Poll(0).StatusUpdates, sources
}

// work runs jobs until no segment of the shard is left in the index.
func (w *objectWorker) work(segments []*metastorev1.BlockMeta) {
	w.t.Helper()
	var done []*metastorev1.CompactionJobStatusUpdate
	list := &metastorev1.BlockList{Shard: objectShard}
	for _, segment := range segments {
		list.Blocks = append(list.Blocks, segment.GetId())
	}
	for deadline := time.Now().Add(time.Minute); ; {
		answer, err := w.s.PollCompactionJobs(w.t.Context(), &metastorev1.PollCompactionJobsRequest{StatusUpdates: done, JobCapacity: 4})
		if err != nil {
			w.t.Fatal(err)
		}
		for _, job := range answer.GetCompactionJobs() {
			sources := &metastorev1.BlockList{Tenant: job.GetTenant(), Shard: job.GetShard(), Blocks: job.GetSourceBlocks()}
			found, err := w.s.GetBlockMetadata(w.t.Context(), &metastorev1.GetBlockMetadataRequest{Blocks: sources})
			if err != nil || len(found.GetBlocks()) != len(sources.Blocks) {
				w.t.Fatalf("job %s: %d of %d sources, %v", job.GetName(), len(found.GetBlocks()), len(sources.Blocks), err)
			}
		}
		done, _ = w.runJobs(answer)
		left, err := w.s.GetBlockMetadata(w.t.Context(), &metastorev1.GetBlockMetadataRequest{Blocks: list})
		if err != nil {
			w.t.Fatal(err)
		}
		if len(left.GetBlocks()) == 0 && len(done) == 0 {
			return
		}
		if time.Now().After(deadline) {
			w.t.Fatalf("%d segments are left", len(left.GetBlocks()))
		}
	}
}

// counted returns the number of profiles that queries of a tenant find, with and without duplicates.
func (w *objectWorker) counted(tenant string) (all, different int) {
	w.t.Helper()
	answer, err := w.s.QueryMetadata(w.t.Context(), &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, EndTime: 1 << 60, Query: "{}"})
	if err != nil {
		w.t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, block := range answer.GetBlocks() {
		data := map[string]*pushed{}
		w.read(block, data)
		for service, of := range data {
			all += len(of.ids)
			for _, id := range of.ids {
				seen[fmt.Sprint(service, id)] = true
			}
		}
	}
	return all, len(seen)
}
