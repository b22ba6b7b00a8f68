// Package testworker is a compaction-worker's side of a poll, which is the same in all releases of Pyroscope. Its
// subpackage release runs the jobs. Tests and benchmarks decide about timing and faults.
package testworker

import (
	"cmp"
	"maps"
	"slices"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Job is a job that a worker believes it owns.
type Job[S any] struct {
	*metastorev1.CompactionJob
	Token uint64
	// Result is nil while the job runs.
	Result *metastorev1.CompactedBlocks
	// State belongs to the test.
	State S
}

// Sources returns the request for the metadata of the job's sources.
func (j *Job[S]) Sources() *metastorev1.GetBlockMetadataRequest {
	return &metastorev1.GetBlockMetadataRequest{Blocks: &metastorev1.BlockList{Tenant: j.Tenant, Shard: j.Shard, Blocks: j.SourceBlocks}}
}

// Succeed sets a result that replaces the given sources. The caller adds the new blocks.
func (j *Job[S]) Succeed(sources []*metastorev1.BlockMeta) {
	j.Result = Report(j.CompactionJob, sources, nil)
}

// Report returns the result of a job that has merged the sources that it found into the given blocks.
func Report(job *metastorev1.CompactionJob, sources, made []*metastorev1.BlockMeta) *metastorev1.CompactedBlocks {
	replaced := &metastorev1.BlockList{}
	for _, block := range sources {
		replaced.Tenant, replaced.Shard = job.Tenant, job.Shard // Without sources, Pyroscope leaves these empty too.
		replaced.Blocks = append(replaced.Blocks, block.GetId())
	}
	return &metastorev1.CompactedBlocks{SourceBlocks: replaced, NewBlocks: made}
}

// Jobs holds a worker's jobs by their names.
type Jobs[S any] map[string]*Job[S]

// Poll returns the request that reports all jobs, and offers the slots in which none runs.
func (jobs Jobs[S]) Poll(slots int) *metastorev1.PollCompactionJobsRequest {
	request := &metastorev1.PollCompactionJobsRequest{}
	for _, name := range slices.Sorted(maps.Keys(jobs)) {
		status := metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS
		if jobs[name].Result == nil {
			status = metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS
			slots--
		}
		request.StatusUpdates = append(request.StatusUpdates, &metastorev1.CompactionJobStatusUpdate{
			Name: name, Token: jobs[name].Token, Status: status, CompactedBlocks: jobs[name].Result,
		})
	}
	request.JobCapacity = uint32(max(slots, 0))
	return request
}

// Follow applies the response to a poll. It drops the jobs that were reported as done or are no longer assigned, and
// returns them with the jobs that the response grants. A running job that is granted again keeps its state.
func (jobs Jobs[S]) Follow(response *metastorev1.PollCompactionJobsResponse) (granted, dropped []*Job[S]) {
	tokens := map[string]uint64{}
	for _, assignment := range response.GetAssignments() {
		tokens[assignment.GetName()] = assignment.GetToken()
	}
	for name, job := range jobs {
		if job.Token = tokens[name]; job.Token == 0 || job.Result != nil {
			dropped = append(dropped, job)
			delete(jobs, name)
		}
	}
	for _, job := range response.GetCompactionJobs() {
		if token := tokens[job.Name]; token != 0 {
			jobs[job.Name] = cmp.Or(jobs[job.Name], &Job[S]{CompactionJob: job, Token: token})
			granted = append(granted, jobs[job.Name])
		}
	}
	return granted, dropped
}
