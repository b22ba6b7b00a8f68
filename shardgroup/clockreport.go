package shardgroup

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
)

// clockWatch reports and logs whether the node's clock can be trusted.
type clockWatch struct {
	*clock.Clock
	log *zap.Logger

	mu sync.Mutex
	// wrong is true if the last log line said that the clock is wrong.
	wrong bool
}

// alone reports whether there is no other node to compare clocks with.
func (n *Node) alone() bool {
	if n.peerless {
		return true
	}
	m := n.cluster.Map()
	isPeer := func(node *clusterv1.Node) bool {
		return node.GetNodeId() != n.cluster.Record.GetNodeId() && !node.Gone()
	}
	return m != nil && !slices.ContainsFunc(m.Proto().GetNodes(), isPeer)
}

// ClockFault returns an error if the node's clock is known to be wrong, or if no majority of the nodes agrees on the time. The node
// keeps serving in both cases, because adding and querying blocks do not depend on the clock.
func (n *Node) ClockFault() error { return n.clock.fault() }

func (c *clockWatch) fault() error {
	switch c.Report().GetVerdict() {
	case nodev1.ClockReport_VERDICT_WRONG, nodev1.ClockReport_VERDICT_SPLIT:
		_, err := c.Trusted()
		return err
	}
	return nil
}

// Time returns the node's wall clock time. If a majority of the nodes is known to disagree with that clock, it returns the
// majority's time instead.
func (n *Node) Time() time.Time { return n.clock.Time() }

// wall returns the current time for a Hello response, or the reason why the clock is not trusted.
func (c *clockWatch) wall() *nodev1.WallClock {
	now, err := c.Trusted()
	if err != nil {
		return &nodev1.WallClock{Fault: err.Error()}
	}
	return &nodev1.WallClock{Now: now.UnixNano()}
}

// tell logs when the clock goes wrong, and when it is right again.
func (c *clockWatch) tell() {
	fault := c.fault()
	c.mu.Lock()
	defer c.mu.Unlock()
	if (fault != nil) == c.wrong {
		return
	}
	c.wrong = fault != nil
	if fault != nil {
		c.log.Warn("the node's clock is not trusted: until it is corrected, the node deletes nothing and leads only groups that no other node can lead",
			zap.Error(fault))
		return
	}
	c.log.Info("the node's clock agrees with the majority of nodes again")
}

// clockState is the Prometheus collector of the clock metrics.
type clockState struct{ clock *clockWatch }

var (
	clockAheadDesc = prometheus.NewDesc("skerry_clock_ahead_seconds",
		"Offset of the node's clock from the majority of nodes. Positive means ahead, negative means behind.", nil, nil)
	clockTrustedDesc = prometheus.NewDesc("skerry_clock_trusted",
		"1 if a majority of the live nodes agrees with the node's clock. While the value is 0, the node deletes nothing.", nil, nil)
)

// Describe implements prometheus.Collector.
func (c clockState) Describe(descs chan<- *prometheus.Desc) {
	descs <- clockAheadDesc
	descs <- clockTrustedDesc
}

// Collect implements prometheus.Collector.
func (c clockState) Collect(metrics chan<- prometheus.Metric) {
	report, trusted := c.clock.Report(), 0.0
	if report.GetVerdict() == nodev1.ClockReport_VERDICT_AGREES {
		trusted = 1
	}
	metrics <- prometheus.MustNewConstMetric(clockAheadDesc, prometheus.GaugeValue, float64(report.GetAhead())/1e9)
	metrics <- prometheus.MustNewConstMetric(clockTrustedDesc, prometheus.GaugeValue, trusted)
}
