package workload

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/bench/internal/merge"

	"github.com/skerrydb/skerry/internal/history"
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
)

// heldJob is a job that a worker believes it owns.
type heldJob struct {
	job    *metastorev1.CompactionJob
	token  uint64
	era    uint32 // the value of Workload.era when the job was granted
	rounds int    // polls left until the job is done
	result *metastorev1.CompactedBlocks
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
		if job := c.jobs[name]; job.result == nil {
			job.rounds--
			if job.rounds <= 0 && c.compact(ctx, job) != nil {
				return
			}
		}
	}
	c.poll(ctx)
	c.pause(ctx, 3*c.options.Pace)
}

// compact fetches a job's source blocks and merges them. If no source is found, the job succeeds with an empty result.
func (c *client) compact(ctx context.Context, held *heldJob) error {
	list := &metastorev1.BlockList{Tenant: held.job.GetTenant(), Shard: held.job.GetShard(), Blocks: held.job.GetSourceBlocks()}
	conn := c.conn()
	var answer *metastorev1.GetBlockMetadataResponse
	if err := c.call(ctx, "get", func(ctx context.Context) (err error) {
		answer, err = c.index(conn).GetBlockMetadata(ctx, &metastorev1.GetBlockMetadataRequest{Blocks: list})
		return err
	}); err != nil {
		return err
	}
	sources := &metastorev1.BlockList{Tenant: list.Tenant, Shard: list.Shard}
	for _, block := range answer.GetBlocks() {
		sources.Blocks = append(sources.Blocks, block.GetId())
	}
	held.result = &metastorev1.CompactedBlocks{SourceBlocks: sources}
	if len(sources.Blocks) > 0 {
		held.result.NewBlocks = merge.Blocks(held.job, held.token, answer.GetBlocks(), false)
	}
	c.wantObjects(answer.GetBlocks())
	for _, block := range held.result.GetNewBlocks() {
		c.store(block)
	}
	c.deleteObjects(held.job.GetTombstones())
	c.made(held)
	return nil
}

func (c *client) poll(ctx context.Context) {
	request := &metastorev1.PollCompactionJobsRequest{JobCapacity: workerSlots}
	for _, name := range slices.Sorted(maps.Keys(c.jobs)) {
		held := c.jobs[name]
		update := &metastorev1.CompactionJobStatusUpdate{Name: name, Token: held.token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS}
		if held.result != nil {
			update.Status, update.CompactedBlocks = metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS, held.result
		} else if request.JobCapacity > 0 {
			request.JobCapacity--
		}
		request.StatusUpdates = append(request.StatusUpdates, update)
	}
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
			c.Jobs.Complete(history.Completion{Job: c.jobs[update.GetName()].historyName(), Token: update.GetToken(), Call: began, Return: ended})
		}
	}
	if err == nil {
		c.take(answer, began, ended)
	}
}

// take processes a poll's response. It drops the jobs that are completed or no longer assigned, and adds the new ones.
func (c *client) take(answer *metastorev1.PollCompactionJobsResponse, began, ended int64) {
	tokens := map[string]uint64{}
	for _, assignment := range answer.GetAssignments() {
		tokens[assignment.GetName()] = assignment.GetToken()
	}
	for name, held := range c.jobs {
		token, assigned := tokens[name]
		if held.result != nil || !assigned {
			delete(c.jobs, name)
		} else if token != held.token {
			delete(c.jobs, name) // the loop below adds the job again with its new token
		}
	}
	for _, job := range answer.GetCompactionJobs() {
		token, assigned := tokens[job.GetName()]
		if !assigned {
			continue
		}
		held := &heldJob{job: job, token: token, era: c.era.Load(), rounds: c.random.IntN(roundsMax)}
		c.Jobs.Grant(history.Grant{Job: held.historyName(), Token: token, Call: began, Return: ended})
		c.jobs[job.GetName()] = held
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
	if held.era != w.era.Load() {
		return
	}
	for _, block := range held.result.GetNewBlocks() {
		r.byBlock[block.GetId()] = &result{job: held.historyName(), token: held.token}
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
