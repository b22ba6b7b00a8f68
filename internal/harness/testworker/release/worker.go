package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/merge"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Worker runs jobs. It has no state, so it may run several at once.
type Worker struct {
	Version
	// Bucket holds the sources' objects. Without one, every version asks the metastore, and misses no object.
	Bucket blockobject.Bucket
	// NotFound is the bucket's error for a missing object. The default is fs.ErrNotExist.
	NotFound error
	// Metastore may be nil for a worker that reads footers.
	Metastore Lookup
}

// Lookup is a call of GetBlockMetadata.
type Lookup func(context.Context, *metastorev1.GetBlockMetadataRequest) (*metastorev1.GetBlockMetadataResponse, error)

// Ask returns the Lookup of a client.
func Ask(index metastorev1.IndexServiceClient) Lookup {
	return func(
		ctx context.Context, r *metastorev1.GetBlockMetadataRequest,
	) (*metastorev1.GetBlockMetadataResponse, error) {
		return index.GetBlockMetadata(ctx, r)
	}
}

// Task is what a job has to write.
type Task struct {
	Job *metastorev1.CompactionJob
	// Sources lists at least one block. It lacks the datasets that the worker leaves out.
	Sources []*metastorev1.BlockMeta
	// Level is the level of the results.
	Level uint32
}

// Merge returns the results' metadata. See merge.Blocks for the parameters.
func (t Task) Merge(token uint64, join bool) []*metastorev1.BlockMeta {
	blocks := merge.Blocks(t.Job, token, t.Sources, join)
	for _, block := range blocks {
		block.CompactionLevel = t.Level
	}
	return blocks
}

// Run reads a job's sources, lets write create the results, and returns the report. The report is empty if there is no
// source, or if write misses an object. After an error, a real worker abandons the job without a report.
func (w Worker) Run(
	ctx context.Context, job *metastorev1.CompactionJob, write func(Task) ([]*metastorev1.BlockMeta, error),
) (*metastorev1.CompactedBlocks, error) {
	empty := testworker.Report(job, nil, nil)
	sources, err := w.sources(ctx, job)
	if err != nil {
		return nil, err
	}
	if len(sources) == 0 {
		return empty, nil
	}
	task, err := w.plan(job, sources)
	if err != nil {
		return nil, err
	}
	blocks, err := write(task)
	if w.missing(err) {
		return empty, nil
	}
	if err != nil {
		return nil, err
	}
	return testworker.Report(job, sources, blocks), nil
}

func (w Worker) missing(err error) bool { return errors.Is(err, cmp.Or(w.NotFound, fs.ErrNotExist)) }

func (w Worker) sources(ctx context.Context, job *metastorev1.CompactionJob) ([]*metastorev1.BlockMeta, error) {
	if w.AsksMetastore || w.Bucket == nil {
		return w.indexedSources(ctx, job)
	}
	var sources []*metastorev1.BlockMeta
	for _, id := range job.SourceBlocks {
		source, err := blockobject.Read(ctx, w.Bucket, objectName(job.Tenant, job.Shard, job.CompactionLevel, id))
		if w.missing(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		sources = append(sources, source)
	}
	return sources, nil
}

// indexedSources returns the sources that the metastore knows, or none if one of them has no object.
func (w Worker) indexedSources(ctx context.Context, job *metastorev1.CompactionJob) ([]*metastorev1.BlockMeta, error) {
	list := &metastorev1.BlockList{Tenant: job.Tenant, Shard: job.Shard, Blocks: job.SourceBlocks}
	response, err := w.Metastore(ctx, &metastorev1.GetBlockMetadataRequest{Blocks: list})
	if err != nil || w.Bucket == nil {
		return response.GetBlocks(), err
	}
	for _, source := range response.GetBlocks() {
		_, _, err := w.Bucket.GetRange(ctx, ObjectName(source), 0, 1)
		if w.missing(err) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}
	return response.GetBlocks(), nil
}

// plan applies a job's delete filter. Such a job keeps the level.
func (w Worker) plan(job *metastorev1.CompactionJob, sources []*metastorev1.BlockMeta) (Task, error) {
	if w.IgnoresFilter || job.DeleteFilter == nil {
		return Task{Job: job, Sources: sources, Level: job.CompactionLevel + 1}, nil
	}
	if job.CompactionLevel == 0 || job.Tenant == "" {
		return Task{}, fmt.Errorf("job %s has a delete filter for segments", job.Name)
	}
	deleted, err := regexp.Compile("^(?:" + job.DeleteFilter.ServiceNameRegex + ")$")
	if err != nil {
		return Task{}, fmt.Errorf("delete filter of job %s: %w", job.Name, err)
	}
	task := Task{Job: job, Level: job.CompactionLevel}
	for _, source := range sources {
		source = proto.CloneOf(source)
		source.Datasets = slices.DeleteFunc(source.Datasets, func(d *metastorev1.Dataset) bool {
			return !merge.IsIndex(d) && deleted.MatchString(source.StringAt(d.Name))
		})
		task.Sources = append(task.Sources, source)
	}
	return task, nil
}

// Covered returns the names of the objects that a tombstone deletes. A partition's tombstone also covers all older
// objects in its folder. list returns the names of the objects below a folder, whose name ends with a slash.
func Covered(tombstone *metastorev1.Tombstones, list func(folder string) []string) (names []string) {
	blocks, partition := tombstone.GetBlocks(), tombstone.GetShard()
	for _, id := range blocks.GetBlocks() {
		names = append(names, objectName(blocks.Tenant, blocks.Shard, blocks.CompactionLevel, id))
	}
	if partition == nil {
		return names
	}
	level := uint32(1)
	if partition.Tenant == "" {
		level = 0
	}
	example := blockobject.Of(partition.Tenant, partition.Shard, level, ulid.Zero).Name()
	for _, name := range list(path.Dir(path.Dir(example)) + "/") {
		if at, ok := blockobject.Parse(name); ok && at.ID.Timestamp().UnixNano() < partition.Timestamp+partition.Duration {
			names = append(names, name)
		}
	}
	return names
}

// ObjectName returns the name of a block's object.
func ObjectName(block *metastorev1.BlockMeta) string {
	return objectName(block.TenantName(), block.Shard, block.CompactionLevel, block.Id)
}

func objectName(tenant string, shard, level uint32, id string) string {
	return blockobject.Of(tenant, shard, level, ulid.MustParse(id)).Name()
}
