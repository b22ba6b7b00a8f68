package statuspage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// jobsPerGroup limits the entries requested from each group. maxRows limits the rows in each table of the page.
	jobsPerGroup, maxRows = 200, 25
	// lateAfter is how long work may be due before the page calls it late. The alert SkerryCompactionLate has the same bound.
	lateAfter = 5 * time.Minute
)

type compactionView struct {
	Verdict         verdict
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
	activityCall := call(ctx, p.admin.GetActivity, &nodev1.ActivityRequest{})
	response, err := p.admin.CompactionStatus(ctx, &adminv1.CompactionStatusRequest{Limit: jobsPerGroup})
	if f.failed("Compaction cannot be shown", err) {
		return v
	}
	paused := false
	for _, group := range response.GetGroups() {
		if group.GetError() != "" {
			f.Errors = append(f.Errors, fmt.Sprintf("Group %d cannot be shown: %s", group.GetGroupId(), group.GetError()))
			continue
		}
		s := group.GetStatus()
		v.GroupsResponded, paused, v.Tombstones = true, paused || s.GetPaused(), v.Tombstones+s.GetTombstones()
		v.Queues, v.SomeAreLeftOut = append(v.Queues, s.GetKeys()...), v.SomeAreLeftOut || s.GetTruncated()
		v.Jobs = append(v.Jobs, s.GetJobs()...)
	}
	v.Levels = response.GetLevels()
	var late time.Duration
	var returned uint64
	for _, level := range v.Levels {
		v.MostQueued, returned = max(v.MostQueued, level.GetBlocksQueued()), returned+level.GetBlocksReturned()
		if level.GetDueSince() != 0 {
			late = max(late, f.Now.Sub(time.Unix(0, level.GetDueSince())))
		}
	}
	activity, err := activityCall()
	f.failed("The workers are not known", err)
	v.Workers = workersOf(activity)
	v.WorkersInTotal = len(v.Workers)
	for _, node := range activity.GetNodes() {
		v.Failures = append(v.Failures, node.GetActivity().GetJobFailures()...)
	}
	slices.SortFunc(v.Failures, func(a, b *nodev1.JobFailure) int { return cmp.Compare(b.GetAt(), a.GetAt()) })
	v.Failures = v.Failures[:min(len(v.Failures), maxRows)]

	switch {
	case !v.GroupsResponded:
		v.Verdict = verdict{"critical", "No group responds", "Compaction needs a quorum in each group.", f.Command("doctor")}
	case paused:
		v.Verdict = verdict{"warning", "Compaction is paused", "Unless a mirror, an import or a restore is running, resume it:", f.Command("compaction resume")}
	case late > lateAfter:
		v.Verdict = verdict{"warning", "Compaction is late", "Work has waited for a worker for " + span(late) + ". Start or add compaction-workers.", ""}
	case returned > 0 || slices.ContainsFunc(v.Jobs, func(job *nodev1.JobInfo) bool { return job.GetFailures() > 0 }):
		v.Verdict = verdict{"warning", "Some jobs have failed", "Failed jobs are retried. The logs of the compaction-workers may have details.",
			f.Command("compaction jobs")}
	default:
		v.Verdict = verdict{Severity: "good", Headline: "Compaction keeps up", Reason: "No work has waited for a worker for more than " + span(lateAfter) + "."}
	}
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
