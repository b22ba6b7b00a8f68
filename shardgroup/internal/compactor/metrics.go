package compactor

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// metrics counts the compaction decisions that the node makes as a leader. Names with the prefix pyroscope_metastore_ match
// Pyroscope's. groupState reports the backlog at scrape time.
type metrics struct {
	*collectors.Set
	polls     *prometheus.CounterVec
	decisions *prometheus.CounterVec
	planning  prometheus.Histogram
	reports   *prometheus.CounterVec

	added, completed, assigned, reassigned *prometheus.CounterVec
	evicted, givenUp, failed               *prometheus.CounterVec
}

func newMetrics() *metrics {
	set := new(collectors.Set)
	jobs := func(name, help string) *prometheus.CounterVec {
		counters := set.CounterVec(name, help, "level")
		for level := range uint32(queue.Levels) {
			counters.WithLabelValues(levelLabel(level)) // start at 0, or increase() would miss the first job
		}
		return counters
	}
	scheduler := func(what, help string) *prometheus.CounterVec {
		return jobs("pyroscope_metastore_compaction_scheduler_queue_"+what+"_jobs_total", help)
	}
	return &metrics{
		Set: set,
		polls: set.CounterVec("skerry_compaction_polls_total",
			"Polls from compaction workers, by response code. If no node counts any polls, no worker reaches the cluster.", "code"),
		decisions: set.CounterVec("skerry_compaction_decisions_total",
			"Compaction decisions, by outcome: applied, empty (nothing to do), refused (the state had changed), invalid, failed (outcome unknown).",
			"outcome"),
		planning: set.Histogram("skerry_compaction_planning_duration_seconds",
			"Time to decide on the polls that wait in a group, excluding replication of the decision.",
			prometheus.ExponentialBuckets(0.00005, 3, 10)),
		reports: set.CounterVec("skerry_compaction_reports_total",
			"Reports of workers about their jobs, by outcome.", "outcome"),
		added:      scheduler("added", "Compaction jobs created."),
		completed:  scheduler("completed", "Compaction jobs that succeeded."),
		assigned:   scheduler("assigned", "Compaction jobs assigned to a worker for the first time."),
		reassigned: scheduler("reassigned", "Compaction jobs given to another worker after their lease ended."),
		evicted:    scheduler("evicted", "Failed compaction jobs removed to make room in a full job queue."),
		givenUp:    jobs("skerry_compaction_given_up_jobs_total", "Compaction jobs abandoned after too many failures. Their blocks are retried in smaller jobs."),
		failed: jobs("skerry_compaction_failed_jobs_total",
			"Compaction job failures: expired leases, refused results, and results that leave blocks out. Workers crash, or objects are lost."),
	}
}

// reported counts the outcomes of the job reports in a successful poll.
func (m *metrics) reported(d schedule.Decision) {
	for _, report := range d.Reports {
		m.reports.WithLabelValues(reportOutcome(report.Reason.Code)).Inc()
	}
}

func reportOutcome(code planner.Code) string {
	switch code {
	case planner.Renewed:
		return "renewed"
	case planner.Completed:
		return "completed"
	case planner.CompletedEmpty:
		return "completed_empty"
	case planner.CompletedBefore:
		return "completed_before"
	case planner.BadResult:
		return "bad_result"
	case planner.Regrouped:
		return "regrouped"
	case planner.BadStatus:
		return "bad_status"
	case planner.RepeatedUpdate:
		return "repeated"
	default: // unknown job, wrong token, or no lease
		return "not_owner"
	}
}

func levelLabel(level uint32) string { return strconv.FormatUint(uint64(level), 10) }

// carriedOut counts the job changes in an applied decision.
func (m *metrics) carriedOut(d schedule.Decision) {
	for _, job := range d.Create {
		m.added.WithLabelValues(levelLabel(job.Level)).Inc()
	}
	for _, c := range d.Complete {
		m.completed.WithLabelValues(levelLabel(c.Was.Level)).Inc()
	}
	for _, g := range d.Assign {
		level := levelLabel(g.Was.Level)
		if g.Reason.Code == planner.AssignedAgain {
			m.failed.WithLabelValues(level).Inc()
			m.reassigned.WithLabelValues(level).Inc()
		} else {
			m.assigned.WithLabelValues(level).Inc()
		}
	}
	for _, f := range d.Fail {
		m.failed.WithLabelValues(levelLabel(f.Was.Level)).Inc()
	}
	for _, up := range d.GiveUp {
		level := levelLabel(up.Was.Level)
		switch up.Reason.Code {
		case planner.Regrouped: // not a failure
		case planner.Evicted:
			m.evicted.WithLabelValues(level).Inc()
		case planner.BadResult:
			m.failed.WithLabelValues(level).Inc()
			m.givenUp.WithLabelValues(level).Inc()
		default:
			m.givenUp.WithLabelValues(level).Inc()
		}
	}
}
