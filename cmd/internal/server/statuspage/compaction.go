package statuspage

import (
	"cmp"
	"context"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/server/monitor"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// jobsPerGroup limits the entries requested from each group. maxRows limits the rows in each table of the page.
	jobsPerGroup, maxRows = 200, 25
)

type compactionView struct {
	Verdict         diagnosis.Verdict
	Merging         string
	WorkersKnown    bool
	WorkersAbsent   bool
	Levels          []*nodev1.LevelBacklog
	MostQueued      uint64
	Tombstones      uint64
	Jobs            []*nodev1.JobInfo
	Failures        []*nodev1.JobFailure
	Queues          []*nodev1.QueueKey
	Workers         []*nodev1.Worker
	WorkersInTotal  int
	SomeAreLeftOut  bool
	GroupsResponded bool
}

func (p *Pages) compaction(ctx context.Context, f *frame) (v compactionView) {
	activityCall := monitor.Call(ctx, p.admin.GetActivity, &nodev1.ActivityRequest{})
	response, err := p.admin.CompactionStatus(ctx, &adminv1.CompactionStatusRequest{Limit: jobsPerGroup})
	v.Verdict = diagnosis.CompactionVerdict(response)
	v.Verdict.Remedy = f.complete(v.Verdict.Remedy)
	if f.failed("Compaction cannot be shown", err) {
		return v
	}
	var silent []uint64
	for _, group := range response.GetGroups() {
		if group.GetError() != "" {
			silent = append(silent, group.GetGroupId())
			continue
		}
		s := group.GetStatus()
		v.GroupsResponded, v.Tombstones = true, v.Tombstones+s.GetTombstones()
		v.Queues, v.SomeAreLeftOut = append(v.Queues, s.GetKeys()...), v.SomeAreLeftOut || s.GetTruncated()
		for _, job := range s.GetJobs() {
			job.InProgress = diagnosis.JobRuns(job, s.GetNow())
			v.Jobs = append(v.Jobs, job)
		}
	}
	if len(silent) > 0 {
		f.Errors = append(f.Errors, "This page lacks the blocks and jobs of "+nodev1.GroupNames(silent)+". The Overview page says why.")
	}
	v.WorkersAbsent = diagnosis.WorkersAbsent(response) > 0
	v.Levels = response.GetLevels()
	v.Merging = output.Merging(response.GetMerging())
	for _, level := range v.Levels {
		v.MostQueued = max(v.MostQueued, level.GetBlocksQueued())
	}
	activity, err := activityCall()
	v.WorkersKnown = !f.failed("The workers are not known", err)
	v.Workers = workersOf(activity)
	v.WorkersInTotal = len(v.Workers)
	for _, node := range activity.GetNodes() {
		v.Failures = append(v.Failures, node.GetActivity().GetJobFailures()...)
	}
	slices.SortFunc(v.Failures, func(a, b *nodev1.JobFailure) int { return cmp.Compare(b.GetAt(), a.GetAt()) })
	v.Failures = v.Failures[:min(len(v.Failures), maxRows)]
	v.Jobs = oldest(&v, v.Jobs, (*nodev1.JobInfo).GetCreatedAt)
	v.Queues, v.Workers = oldest(&v, v.Queues, (*nodev1.QueueKey).GetOldest), v.Workers[:min(len(v.Workers), maxRows)]
	return v
}

// oldest sorts the rows of a table by time, and cuts them to maxRows.
func oldest[Row any](v *compactionView, rows []Row, at func(Row) int64) []Row {
	slices.SortStableFunc(rows, func(a, b Row) int { return cmp.Compare(at(a), at(b)) })
	v.SomeAreLeftOut = v.SomeAreLeftOut || len(rows) > maxRows
	return rows[:min(len(rows), maxRows)]
}

// workersOf lists each compaction worker once. It must drop duplicates: if this process is a node, the response lists its workers
// twice.
func workersOf(activity *adminv1.GetActivityResponse) []*nodev1.Worker {
	workers := activity.GetWorkers()
	for _, node := range activity.GetNodes() {
		workers = append(workers, node.GetActivity().GetWorkers()...)
	}
	slices.SortStableFunc(workers, func(a, b *nodev1.Worker) int { return cmp.Compare(a.GetAddress(), b.GetAddress()) })
	return slices.CompactFunc(workers, func(a, b *nodev1.Worker) bool { return a.GetAddress() == b.GetAddress() })
}
