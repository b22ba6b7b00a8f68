package controller

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/planner/doctor"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// healthBeats is the number of heartbeat intervals between two updates of the health metrics.
const healthBeats = 2

var (
	findingsDesc = prometheus.NewDesc("skerry_cluster_findings",
		"Problems that the directory group's leader has found. Run skerry doctor for details and advice.", []string{"code", "severity"}, nil)
	aliveDesc = prometheus.NewDesc("skerry_cluster_node_alive",
		"1 if the node reports to the directory group's leader. If 0, its replicas count as missing.", []string{"node_id", "address"}, nil)
	ledDesc = prometheus.NewDesc("skerry_cluster_group_led",
		"1 if the group has a leader and a quorum. If 0, the group serves neither AddBlock calls nor queries.", []string{"group"}, nil)
	spareDesc = prometheus.NewDesc("skerry_cluster_group_spare_voters",
		"Voters that the group can lose and still serve. If below 1, do not restart any of its nodes.", []string{"group"}, nil)
	blocksDesc = prometheus.NewDesc("skerry_cluster_group_blocks",
		"Blocks in the group's index. Endless growth means that compaction or retention is behind.", []string{"group"}, nil)
	backupDesc = prometheus.NewDesc("skerry_cluster_backup_age_seconds",
		"Age of the last backup; absent if there is none. If backups are scheduled, manual backups do not reset the age. "+
			"The older the backup, the more of the bucket a rebuild must read after a restore.", nil, nil)
	comparedDesc = prometheus.NewDesc("skerry_cluster_group_comparison_age_seconds",
		"Time since the group's replicas were compared. If far above the setting compare-every, a replica is down or behind.", []string{"group"}, nil)
	behindDesc = prometheus.NewDesc("skerry_cluster_replica_behind_entries",
		"Raft entries by which a live replica trails its leader, computed from reports that are up to a second apart. "+
			"Steady growth means that the replica is stuck.",
		[]string{"group", "node_id", "address"}, nil)
)

// Health exports the cluster-wide metrics of the directory's leader. Other nodes have no such series. Scrapes read cached values, so
// they never wait for the directory or for a plan.
type Health struct {
	last atomic.Pointer[[]prometheus.Metric]
}

// Describe implements prometheus.Collector.
func (h *Health) Describe(to chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{findingsDesc, aliveDesc, ledDesc, spareDesc, blocksDesc, behindDesc, backupDesc, comparedDesc} {
		to <- desc
	}
}

// Collect implements prometheus.Collector.
func (h *Health) Collect(to chan<- prometheus.Metric) {
	if last := h.last.Load(); last != nil {
		for _, metric := range *last {
			to <- metric
		}
	}
}

// watchHealth updates the health metrics until the leadership ends.
func (c *Controller) watchHealth(ctx context.Context) {
	defer c.options.Health.last.Store(nil)
	for ; ctx.Err() == nil; loops.Pause(ctx, healthBeats*c.options.HeartbeatInterval) {
		var series []prometheus.Metric
		picture, operations, err := c.picture()
		unheard := func(node *clusterv1.Node) bool { return c.unheard(picture, node) }
		if err == nil && !slices.ContainsFunc(picture.Map.GetNodes(), unheard) {
			_, findings := c.diagnose(picture, c.ledger.withProgress(pausedWith(picture, operations)))
			series = healthSeries(picture.Map.GetNodes(), placement.Judge(picture, c.placement()), findings)
			series = append(series, ageSeries(picture)...)
		}
		c.options.Health.last.Store(&series)
	}
}

func (c *Controller) diagnose(p placement.Picture, operations []*clusterv1.Operation) (*nodev1.RebalanceStatus, []*nodev1.Finding) {
	status, findings := c.balancer.status(p, operations)
	found, doubts := cmp.Or(c.doubts.Load(), &doctor.Doubts{}).Diagnose(p, operations, c.placement())
	c.doubts.Store(&doubts)
	return status, slices.Concat(found, c.options.Placement.Findings(), findings)
}

func healthSeries(nodes []*clusterv1.Node, judged placement.Judgement, findings []*nodev1.Finding) (series []prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		if metric, err := prometheus.NewConstMetric(desc, prometheus.GaugeValue, value, labels...); err == nil {
			series = append(series, metric)
		}
	}
	truth := map[bool]float64{true: 1}
	counts := map[[2]string]float64{}
	for _, f := range findings {
		counts[[2]string{f.GetCode(), strings.ToLower(strings.TrimPrefix(f.GetSeverity().String(), "SEVERITY_"))}]++
	}
	for labels, count := range counts {
		gauge(findingsDesc, count, labels[:]...)
	}
	rows := map[string]*clusterv1.Node{}
	for _, node := range nodes {
		rows[node.GetNodeId()] = node
	}
	for _, n := range judged.Nodes {
		if row := rows[n.ID]; row != nil && !row.Gone() {
			gauge(aliveDesc, truth[n.Alive], n.ID, row.GetApiAddress())
		}
	}
	for _, g := range judged.Groups {
		if g.Creating {
			continue // a group that is being created serves no clients yet
		}
		group := strconv.FormatUint(g.ID, 10)
		gauge(ledDesc, truth[g.Leader != 0 && g.Alive >= g.Quorum], group)
		gauge(spareDesc, float64(g.Alive-g.Quorum), group)
		var newest *nodev1.GroupReplica
		for _, r := range g.Replicas {
			if r.Report.GetAppliedIndex() > newest.GetAppliedIndex() {
				newest = r.Report
			}
			if r.Alive {
				gauge(behindDesc, float64(r.Behind), group, r.Node, rows[r.Node].GetApiAddress())
			}
		}
		if newest != nil {
			gauge(blocksDesc, float64(newest.GetBlocks()), group)
		}
	}
	return series
}

func ageSeries(p placement.Picture) (series []prometheus.Metric) {
	age := func(desc *prometheus.Desc, at int64, labels ...string) {
		if at != 0 {
			series = append(series, prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, max(0, time.Duration(int64(p.Now)-at).Seconds()), labels...))
		}
	}
	age(backupDesc, p.Map.GetCluster().GetBackup().GetTakenAt())
	for _, g := range p.Map.GetGroups() {
		age(comparedDesc, g.GetComparison().GetAt(), strconv.FormatUint(g.GetGroupId(), 10))
	}
	return series
}
