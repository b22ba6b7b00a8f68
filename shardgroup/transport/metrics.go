package transport

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

type metrics struct {
	*collectors.Set
	sentBytes, receivedBytes   *prometheus.CounterVec
	sentFrames, receivedFrames *prometheus.CounterVec
	connections                *prometheus.GaugeVec
	failedDials                prometheus.Counter
	refused                    *prometheus.CounterVec
	badFrames                  prometheus.Counter
	repeats                    prometheus.Counter
	reconnects                 prometheus.Counter
}

func newMetrics() *metrics {
	set := new(collectors.Set)
	counter := func(name, help, label string) *prometheus.CounterVec {
		return set.CounterVec("skerry_raft_transport_"+name, help, label)
	}
	m := &metrics{
		Set:            set,
		sentBytes:      counter("sent_bytes_total", "Bytes of frames sent to other nodes, compressed and without TLS overhead.", "kind"),
		receivedBytes:  counter("received_bytes_total", "Bytes of frames received from other nodes, compressed and without TLS overhead.", "kind"),
		sentFrames:     counter("sent_frames_total", "Batches of messages and chunks of snapshots sent to other nodes.", "kind"),
		receivedFrames: counter("received_frames_total", "Batches of messages and chunks of snapshots received from other nodes.", "kind"),
		connections: set.GaugeVec("skerry_raft_transport_connections",
			"Open connections with other nodes, including those still in the handshake.", "direction"),
		failedDials: set.Counter("skerry_raft_transport_failed_dials_total",
			"Failed connection attempts to other nodes. Steady growth means that a node is down or its Raft address is wrong."),
		refused: counter("refused_connections_total",
			"Incoming connections refused: too many (limit), TLS failed (tls), not of this cluster (cluster), another version (version), "+
				"not a Raft peer, or no hello message in time (hello).", "reason"),
		badFrames: set.Counter("skerry_raft_transport_bad_frames_total",
			"Incoming connections closed because of a frame that was corrupt, too large or unexpected. If it grows, check the network."),
		repeats: set.Counter("skerry_raft_transport_repeats_dropped_total",
			"Large messages dropped as duplicates of a message just sent to the same replica."),
		reconnects: set.Counter("skerry_raft_transport_reconnects_total", "Closed connections that were re-established to send a message."),
	}
	// Create all series now, because rate() needs an initial value.
	for _, k := range []kind{messageKind, snapshotKind} {
		for _, vec := range []*prometheus.CounterVec{m.sentBytes, m.receivedBytes, m.sentFrames, m.receivedFrames} {
			vec.WithLabelValues(k.String())
		}
	}
	for _, direction := range []string{incoming, outgoing} {
		m.connections.WithLabelValues(direction)
	}
	for _, reason := range []string{refusedLimit, refusedTLS, refusedCluster, refusedVersion, refusedHello} {
		m.refused.WithLabelValues(reason)
	}
	return m
}

const (
	incoming = "in"
	outgoing = "out"

	refusedLimit   = "limit"
	refusedTLS     = "tls"
	refusedCluster = "cluster"
	refusedVersion = "version"
	refusedHello   = "hello"
)

func (m *metrics) sent(k kind, bytes int) {
	m.sentFrames.WithLabelValues(k.String()).Inc()
	m.sentBytes.WithLabelValues(k.String()).Add(float64(bytes))
}

func (m *metrics) received(k kind, bytes int) {
	m.receivedFrames.WithLabelValues(k.String()).Inc()
	m.receivedBytes.WithLabelValues(k.String()).Add(float64(bytes))
}
