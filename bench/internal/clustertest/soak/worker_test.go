package soak

import (
	"context"
	"maps"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const workerSlots = 8

// worker is a compaction-worker that merges only metadata, and writes objects without profile data. It computes its results in one
// turn, and reports them in the next.
type worker struct {
	*clients
	jobs testworker.Jobs[struct{}]
}

type heldJob = testworker.Job[struct{}]

func (w *worker) turn(ctx context.Context) error {
	maps.DeleteFunc(w.jobs, func(_ string, job *heldJob) bool { return job.Result == nil }) // these have failed
	request := w.jobs.Poll(workerSlots)
	var answer *metastorev1.PollCompactionJobsResponse
	if err := w.call(ctx, "poll", func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		answer, err = metastorev1.NewCompactionServiceClient(conn).PollCompactionJobs(ctx, request)
		return err
	}); err != nil {
		return err
	}
	granted, _ := w.jobs.Follow(answer)
	for _, job := range granted {
		if err := w.compact(ctx, job); err != nil {
			return err // the lease will expire, and the job will be reassigned
		}
		for _, tombstone := range job.GetTombstones() {
			if err := w.deleteObjects(tombstone); err != nil {
				return err
			}
		}
	}
	return nil
}

// compact computes the result of a job.
func (w *worker) compact(ctx context.Context, job *heldJob) (err error) {
	kind := "jobs without sources"
	job.Result, err = release.Worker{Bucket: w.objects}.Run(ctx, job.CompactionJob,
		func(task release.Task) ([]*metastorev1.BlockMeta, error) {
			kind = "jobs"
			blocks := task.Merge(job.Token, true)
			return blocks, w.objects.Put(blocks...)
		})
	w.count(kind)
	return err
}

// deleteObjects deletes the objects that a tombstone covers.
func (w *worker) deleteObjects(tombstone *metastorev1.Tombstones) error {
	if tombstone.GetBlocks() != nil {
		w.count("tombstones of blocks")
	}
	if tombstone.GetShard() != nil {
		w.count("tombstones of partitions")
	}
	return w.objects.Clean(tombstone)
}
