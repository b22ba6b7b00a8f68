package workload

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/internal/harness/history"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	workerSlots = 3
	// roundsMax is the maximum number of polls for which a worker holds a job before completing it.
	roundsMax = 4
	// In one turn out of every forgetEach, a worker drops all its jobs, as if it had been killed.
	forgetEach = 150
	// In one turn out of every sleepEach, a worker pauses for so long that its leases may expire.
	sleepEach = 100
	// After failuresMax attempts to read a job's sources, a worker abandons the job, as Pyroscope's does. Otherwise one
	// job of a group without quorum would stop the worker.
	failuresMax = 5
)

type heldJob = testworker.Job[jobState]

type jobState struct {
	era      uint32 // the value of Workload.era when the job was granted
	rounds   int    // polls left until the job is done
	failures int    // failed attempts to read the sources
}

// work advances each job by one round, and then polls. After an error the jobs are kept, and the next poll reports them again.
func (c *client) work(ctx context.Context) {
	switch {
	case c.random.IntN(forgetEach) == 0:
		clear(c.jobs)
	case c.random.IntN(sleepEach) == 0:
		c.pause(ctx, 100*c.options.Pace)
	}
	for _, name := range slices.Sorted(maps.Keys(c.jobs)) {
		if job := c.jobs[name]; job.Result == nil {
			job.State.rounds--
			if job.State.rounds <= 0 && c.compact(ctx, job) != nil {
				job.State.failures++
				if job.State.failures == failuresMax {
					delete(c.jobs, name)
				}
				return
			}
		}
	}
	c.poll(ctx)
	c.pause(ctx, 3*c.options.Pace)
}

// compact runs a job, and checks that no source in the index lacks its object.
func (c *client) compact(ctx context.Context, held *heldJob) error {
	worker := release.Worker{Version: c.version, Bucket: c.bucketOf(held.CompactionJob), Metastore: c.indexed}
	result, err := worker.Run(ctx, held.CompactionJob, func(task release.Task) ([]*metastorev1.BlockMeta, error) {
		blocks := task.Merge(held.Token, false)
		for _, block := range blocks {
			c.store(block)
		}
		return blocks, nil
	})
	if err == nil && len(result.SourceBlocks.Blocks) < len(held.SourceBlocks) {
		_, err = c.indexed(ctx, held.Sources())
	}
	if errors.Is(err, blockobject.ErrFooter) {
		c.objectFault(err)
	}
	if err != nil {
		return err
	}
	held.Result = result
	c.deleteObjects(held.GetTombstones())
	c.made(held)
	return nil
}

// indexed calls GetBlockMetadata, and checks that the returned blocks have objects.
func (c *client) indexed(
	ctx context.Context, request *metastorev1.GetBlockMetadataRequest,
) (response *metastorev1.GetBlockMetadataResponse, err error) {
	conn := c.conn()
	err = c.call(ctx, "get", func(ctx context.Context) (err error) {
		response, err = c.index(conn).GetBlockMetadata(ctx, request)
		return err
	})
	c.wantObjects(response.GetBlocks())
	return response, err
}

func (c *client) poll(ctx context.Context) {
	request := c.jobs.Poll(workerSlots)
	conn, began := c.conn(), c.clock.Now()
	var answer *metastorev1.PollCompactionJobsResponse
	err := c.call(ctx, "poll", func(ctx context.Context) (err error) {
		answer, err = metastorev1.NewCompactionServiceClient(conn).PollCompactionJobs(ctx, request)
		return err
	})
	ended := history.Unknown
	if err == nil {
		ended = c.clock.Now()
	}
	for _, update := range request.GetStatusUpdates() {
		if update.GetCompactedBlocks() != nil {
			c.Jobs.Complete(history.Completion{Job: historyName(c.jobs[update.GetName()]), Token: update.GetToken(), Call: began, Return: ended})
			if err == nil {
				c.noteCompleted(c.jobs[update.GetName()])
			}
		}
	}
	if err != nil {
		return
	}
	granted, _ := c.jobs.Follow(answer)
	for _, held := range granted {
		held.State = jobState{era: c.era.Load(), rounds: c.random.IntN(roundsMax)}
		c.Jobs.Grant(history.Grant{Job: historyName(held), Token: held.Token, Call: began, Return: ended})
	}
}

// results maps each compacted block to the job and the token that produced it.
type results struct {
	mu      sync.Mutex
	byBlock map[string]*result
}

type result struct {
	job   string
	token uint64
	seen  bool
}

// made registers a job's result before the worker reports it. It skips jobs that were granted before a recovery. The result of any
// such job may enter the index without a report, because the recovery adds the blocks that it finds in the bucket.
func (w *Workload) made(held *heldJob) {
	r := &w.results
	r.mu.Lock()
	defer r.mu.Unlock()
	if held.State.era != w.era.Load() {
		return
	}
	for _, block := range held.Result.GetNewBlocks() {
		r.byBlock[block.GetId()] = &result{job: historyName(held), token: held.Token}
	}
}

// seen records the first time that a query returned a compacted block. It ignores other blocks.
func (r *results) seen(jobs *history.Jobs, block string, began, ended int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if result := r.byBlock[block]; result != nil && !result.seen {
		result.seen = true
		jobs.See(history.Sighting{Job: result.job, Token: result.token, Call: began, Return: ended})
	}
}
