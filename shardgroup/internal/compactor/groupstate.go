package compactor

import (
	"math"
	"strconv"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/planner"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/jobs"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// groupState collects, at scrape time, the backlog of the groups that the node leads. Each group is therefore reported by its current
// leader only. A scrape reads a few totals for each group.
type groupState struct{ options Options }

var (
	queueJobsDesc = prometheus.NewDesc("pyroscope_metastore_compaction_scheduler_queue_jobs",
		"Compaction jobs of the groups that the node leads, by status and by the level of the source blocks. "+
			"Jobs are created only for workers' free slots, so few are unassigned even in a backlog.",
		[]string{"level", "status"}, nil)
	queueBlocksDesc = prometheus.NewDesc("pyroscope_metastore_compaction_global_queue_blocks_current",
		"Blocks that wait for compaction in the groups that the node leads. Steady growth means too few workers, "+
			"unless skerry_compaction_paced is 1. Scale workers on the sum of level 0.", []string{"level"}, nil)
	returnedDesc = prometheus.NewDesc("skerry_compaction_returned_blocks",
		"Blocks of failed jobs that are waiting for a retry. If above 0 for hours, run skerry compaction status.", []string{"level"}, nil)
	lagDesc = prometheus.NewDesc("skerry_compaction_lag_seconds",
		"Age of the oldest block in a group's compaction queue. Blocks of higher levels wait by design, "+
			"so alert on skerry_compaction_overdue_seconds instead.", []string{"group", "level"}, nil)
	overdueDesc = prometheus.NewDesc("skerry_compaction_overdue_seconds",
		"How long a group's due compaction work has waited for a worker. "+
			"If the wait reaches minutes, compaction-workers are down or too few.", []string{"group"}, nil)
	tombstonesDesc = prometheus.NewDesc("skerry_tombstones",
		"Tombstones in the groups that the node leads, either waiting or included in a job. Steady growth means that workers are not deleting objects.",
		[]string{"state"}, nil)
	pausedDesc = prometheus.NewDesc("skerry_compaction_paused",
		"1 if an operator paused the group's compaction. Blocks pile up until you run skerry compaction resume.", []string{"group"}, nil)
	pacedDesc = prometheus.NewDesc("skerry_compaction_paced",
		"1 if the node's pace limits the group's compaction, to protect writes. More workers do not help then: add CPUs or nodes.",
		[]string{"group"}, nil)
	pressureDesc = prometheus.NewDesc("skerry_background_pressure_ratio",
		"The longest recent delay that load has caused, over the tolerated one. Background work slows down above 1.", nil, nil)
)

// Describe implements prometheus.Collector.
func (c groupState) Describe(descs chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{
		queueJobsDesc, queueBlocksDesc, returnedDesc, lagDesc, overdueDesc, tombstonesDesc, pausedDesc, pacedDesc, pressureDesc,
	} {
		descs <- desc
	}
}

// jobStatuses are the values of the status label in Pyroscope's metric.
var jobStatuses = []string{"unassigned", "assigned", "reassigned", "failed"}

// status returns the status label for a class of jobs. Jobs with the status "failed" are no longer assigned to workers.
func (c groupState) status(total jobs.Total) string {
	most := c.options.Config.FailuresMax
	switch {
	case most > 0 && total.Failures >= most:
		return "failed"
	case !total.InProgress:
		return "unassigned"
	case total.Failures > 0:
		return "reassigned"
	}
	return "assigned"
}

// ledState holds the totals of all groups that the node leads.
type ledState struct {
	jobs             map[string]*[queue.Levels]uint64 // by status
	queued, returned [queue.Levels]uint64
	held, waiting    uint64
}

// Collect implements prometheus.Collector.
func (c groupState) Collect(metrics chan<- prometheus.Metric) {
	sum := ledState{jobs: map[string]*[queue.Levels]uint64{}}
	for _, status := range jobStatuses {
		sum.jobs[status] = &[queue.Levels]uint64{}
	}
	for _, g := range c.options.Groups.Led() {
		// A group that cannot be read is stopping, and its next leader will report it.
		_ = g.Inspect(func(v statemachine.View) error { return c.add(&sum, g, v, metrics) })
	}
	gauge := func(desc *prometheus.Desc, value uint64, labels ...string) {
		metrics <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
	}
	for level := range uint32(queue.Levels) {
		label := levelLabel(level)
		for _, status := range jobStatuses {
			gauge(queueJobsDesc, sum.jobs[status][level], label, status)
		}
		gauge(queueBlocksDesc, sum.queued[level], label)
		gauge(returnedDesc, sum.returned[level], label)
	}
	gauge(tombstonesDesc, sum.waiting, "waiting")
	gauge(tombstonesDesc, sum.held-sum.waiting, "carried")
	metrics <- prometheus.MustNewConstMetric(pressureDesc, prometheus.GaugeValue, c.options.Pace.Pressure())
}

func (c groupState) add(sum *ledState, g *raft.Replica, v statemachine.View, metrics chan<- prometheus.Metric) error {
	totals, err := v.Jobs.Totals()
	if err != nil {
		return err
	}
	levels, err := backlog(v, g.LogTime(v), c.options.Config.Compaction, math.MaxUint64)
	if err != nil {
		return err
	}
	for _, total := range totals {
		if total.Level < queue.Levels {
			sum.jobs[c.status(total)][total.Level] += total.Jobs
		}
	}
	held, waiting := v.Tombstones.Totals()
	sum.held, sum.waiting = sum.held+held, sum.waiting+waiting
	label, now := strconv.FormatUint(g.GroupID, 10), g.LogTime(v)
	var oldest [queue.Levels]*nodev1.LevelBacklog
	overdue := 0.0
	for _, level := range levels {
		if due := level.GetDueSince(); due != 0 {
			overdue = max(overdue, now.Sub(planner.Time(due)).Seconds())
		}
		if level.GetLevel() >= queue.Levels {
			continue // this extra level stands for pending deletions, and has no blocks
		}
		sum.queued[level.GetLevel()] += level.GetBlocksQueued()
		sum.returned[level.GetLevel()] += level.GetBlocksReturned()
		oldest[level.GetLevel()] = level
	}
	for level, found := range oldest {
		lag := 0.0
		if found.GetBlocksQueued() > 0 {
			lag = max(0, now.Sub(planner.Time(found.GetOldest())).Seconds())
		}
		metrics <- prometheus.MustNewConstMetric(lagDesc, prometheus.GaugeValue, lag, label, levelLabel(uint32(level)))
	}
	metrics <- prometheus.MustNewConstMetric(overdueDesc, prometheus.GaugeValue, overdue, label)
	truth := map[bool]float64{true: 1}
	metrics <- prometheus.MustNewConstMetric(pausedDesc, prometheus.GaugeValue, truth[v.Paused], label)
	metrics <- prometheus.MustNewConstMetric(pacedDesc, prometheus.GaugeValue, truth[c.options.Pace.Limits(g.GroupID)], label)
	return nil
}

// SegmentLag returns how long the oldest segment has waited for a job, in the groups that the node leads. A segment
// whose job has failed or hangs is still waiting.
func (c *Compactor) SegmentLag() (lag time.Duration) {
	for _, g := range c.options.Groups.Led() {
		for _, stall := range c.StalledJobs(g.GroupID) {
			if stall.GetDuty() == nodev1.Stall_DUTY_COMPACTION && stall.GetTenant() == "" {
				lag = max(lag, time.Duration(stall.GetLasting()))
			}
		}
		// A group that cannot be read is stopping, and its next leader reports it.
		_ = g.Inspect(func(v statemachine.View) error {
			now := g.LogTime(v)
			levels, err := backlog(v, now, c.options.Config.Compaction, maxSilentJobs)
			for _, level := range levels {
				if level.GetLevel() == 0 && level.GetBlocksQueued() > 0 {
					lag = max(lag, now.Sub(planner.Time(level.GetOldest())))
				}
			}
			lag = max(lag, returnedLag(v, now))
			return err
		})
	}
	return lag
}

// returnedRead limits the batches that returnedLag reads.
const returnedRead = 200

// returnedLag returns the age of the oldest segment that a failed job has returned. The queue does not keep the time of
// its arrival, so the time in its id stands for that.
func returnedLag(v statemachine.View, now planner.Time) (lag time.Duration) {
	read := 0
	for batch, err := range v.Queue.Returned(0) {
		if err != nil || read == returnedRead {
			break
		}
		read++
		for _, text := range batch.GetBlocks() {
			id, _ := ulid.Parse(text) // The queue has no invalid id.
			lag = max(lag, now.Sub(planner.Time(id.Timestamp().UnixNano())))
		}
	}
	return lag
}
