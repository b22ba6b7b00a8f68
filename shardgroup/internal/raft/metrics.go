package raft

import (
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Metrics are the metrics of a node's replicas. Names with the prefix pyroscope_metastore_ exist for Pyroscope's dashboards.
// Per-group metrics have Skerry's own names.
type Metrics struct {
	*collectors.Set
	raftState    *prometheus.GaugeVec
	groupLeading *prometheus.GaugeVec
	elections    *prometheus.CounterVec
	fsmApply     *prometheus.HistogramVec
	fsmEntries   prometheus.Histogram
	// recording is the duration of a round of snapshot records, and recorded is the store's size after the round.
	recording prometheus.Histogram
	recorded  prometheus.Gauge
	writeMetrics
	readMetrics
	refusedSnapshots prometheus.Counter
	stopped          *prometheus.GaugeVec
	// undelivered counts the Raft messages that were dropped.
	undelivered prometheus.Counter

	leaderMu  sync.Mutex
	ledGroups int
}

type writeMetrics struct {
	applyCommand  prometheus.Histogram
	commitTimes   *prometheus.HistogramVec
	batchCommands *prometheus.HistogramVec
	waiting       *prometheus.GaugeVec
	refused       *prometheus.CounterVec
	AppliedBytes  *prometheus.CounterVec
	proposals     proposalMetrics
}

type readMetrics struct {
	readIndexWait prometheus.Histogram
	readRounds    *prometheus.CounterVec
	groupReads    *prometheus.CounterVec
	lookupTimes   *prometheus.HistogramVec
	// queryCost has one counter for each item of nodev1.CostItems, in the same order.
	queryCost []*prometheus.CounterVec
}

func NewMetrics() *Metrics {
	set := new(collectors.Set)
	native := func(name, help string) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{
			Name: name, Help: help,
			Buckets:                     prometheus.ExponentialBuckets(0.0005, 2, 15),
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 50, NativeHistogramMinResetDuration: time.Hour,
		}
	}
	latency := func(name, help string) prometheus.Histogram {
		return collectors.Add(set, prometheus.NewHistogram(native(name, help)))
	}
	m := &Metrics{
		Set: set,
		raftState: set.GaugeVec("pyroscope_metastore_raft_state",
			"Always 1. The state label is Leader if the node leads any group, and Follower otherwise. One series per process.", "state"),
		groupLeading: set.GaugeVec("skerry_group_leader",
			"1 if the node's replica leads the group. A group without a leader serves nothing.", "group"),
		elections: set.CounterVec("skerry_group_leaderships_total",
			"Times that the node's replica became the group's leader. Frequent changes without restarts point to an unstable network or disk.",
			"group"),
		fsmApply: collectors.Add(set, prometheus.NewHistogramVec(native("pyroscope_metastore_fsm_apply_command_duration_seconds",
			"Time to apply a batch of entries, by the highest command type in the batch: 1 AddBlock, 3 compaction, 4 retention, 0 others. "+
				"High values mean too little CPU or an overloaded store."), []string{"command"})),
		recording: latency("pyroscope_metastore_boltdb_persist_snapshot_duration_seconds",
			"Time to flush the store and write snapshot records, which let Raft drop old entries. Several seconds indicate a slow disk."),
		recorded: set.Gauge("pyroscope_metastore_boltdb_persist_snapshot_size_bytes",
			"Size of the store, measured when snapshot records were last written, or at startup."),
		fsmEntries: set.Histogram("skerry_group_update_entries",
			"Raft entries applied in one storage transaction.", prometheus.ExponentialBuckets(1, 2, 11)),
		writeMetrics: writeMetrics{
			applyCommand: latency("pyroscope_metastore_raft_apply_command_duration_seconds", "Time from proposing an entry until it is applied."),
			commitTimes: set.HistogramVec("skerry_group_commit_duration_seconds",
				"Time from proposing an entry until it is applied. If it is high although disks are fast, check the network and the CPU.",
				prometheus.ExponentialBuckets(0.001, 3, 9), "group"),
			batchCommands: set.HistogramVec("skerry_group_entry_commands",
				"Commands coalesced into one Raft entry. It rises with load.", prometheus.ExponentialBuckets(1, 2, 11), "group"),
			waiting: set.GaugeVec("skerry_group_waiting_commands",
				"Commands queued while a Raft entry is in flight. Hundreds mean that AddBlock calls arrive faster than the group can commit them.",
				"group"),
			refused: set.CounterVec("skerry_group_refused_commands_total",
				"Commands refused because the group's queue was full. If it grows, spread streams over more groups.", "group"),
			AppliedBytes: set.CounterVec("skerry_group_applied_bytes_total",
				"Bytes of the Raft entries that the node's replica applied. All replicas of a group should have the same rate.", "group"),
			proposals: newProposalMetrics(set),
		},
		readMetrics: readMetrics{
			readIndexWait: latency("pyroscope_metastore_raft_read_index_wait_duration_seconds",
				"Time that a linearizable read waits for its read index round. High values mean a slow network or a lagging replica."),
			readRounds: set.CounterVec("skerry_group_read_rounds_total",
				"ReadIndex rounds. Each confirms the leader for one or more concurrent reads.", "group"),
			groupReads: set.CounterVec("skerry_group_reads_total", "Linearizable reads that waited for a read index round.", "group"),
			lookupTimes: set.HistogramVec("skerry_group_query_duration_seconds",
				"Duration of state machine reads, excluding the wait before they start. High values mean large queries; see skerry query -explain.",
				prometheus.ExponentialBuckets(0.0001, 4, 10), "group"),
		},
		stopped: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "skerry_group_replica_stopped",
			Help: "1 if the node's replica has stopped permanently. The labels name the entry and block that failed to apply, and are empty for corrupt data.",
		}, []string{"group", "entry", "block"}),
		refusedSnapshots: set.Counter("skerry_node_refused_snapshots_total",
			"Snapshots that the node refused because they did not fit on the disk or were corrupt. The log gives the reason."),
		undelivered: set.Counter("skerry_node_undelivered_raft_messages_total",
			"Raft messages dropped because the destination node could not be reached, or this node's disk hung. "+
				"Steady growth means that a node is down or cut off."),
	}
	for _, item := range nodev1.CostItems() {
		m.queryCost = append(m.queryCost, set.CounterVec("skerry_group_query_"+item.Name+"_total", "Cost of queries. "+item.Help, "group"))
	}
	// The wrapper hides DeletePartialMatch, because the series must outlive the stopped replica.
	collectors.Add(set, struct{ prometheus.Collector }{m.stopped})
	m.leads(false)
	return m
}

// leads sets the Raft state metric. That metric must have exactly one series per process, because dashboards join other metrics on it.
func (m *Metrics) leads(any bool) {
	state, other := "Follower", "Leader"
	if any {
		state, other = other, state
	}
	m.raftState.DeleteLabelValues(other)
	m.raftState.WithLabelValues(state).Set(1)
}

func (m *Metrics) group(id uint64) *groupMetrics {
	label := strconv.FormatUint(id, 10)
	g := &groupMetrics{
		Metrics: m, commands: m.batchCommands.WithLabelValues(label), leader: m.groupLeading.WithLabelValues(label),
		queued: m.waiting.WithLabelValues(label), overloads: m.refused.WithLabelValues(label),
		lookups: m.lookupTimes.WithLabelValues(label), rounds: m.readRounds.WithLabelValues(label), reads: m.groupReads.WithLabelValues(label),
	}
	g.bytes, g.commits, g.elected = m.AppliedBytes.WithLabelValues(label), m.commitTimes.WithLabelValues(label), m.elections.WithLabelValues(label)
	for _, counter := range m.queryCost {
		g.cost = append(g.cost, counter.WithLabelValues(label))
	}
	return g
}

// groupMetrics are the node's metrics with the label of one group.
type groupMetrics struct {
	*Metrics
	commands  prometheus.Observer
	commits   prometheus.Observer
	elected   prometheus.Counter
	queued    prometheus.Gauge
	overloads prometheus.Counter
	bytes     prometheus.Counter
	leader    prometheus.Gauge
	lookups   prometheus.Observer
	rounds    prometheus.Counter
	reads     prometheus.Counter
	cost      []prometheus.Counter
	led       bool // guarded by leaderMu
}

func (g *groupMetrics) applied(elapsed time.Duration) {
	g.applyCommand.Observe(elapsed.Seconds())
	g.commits.Observe(elapsed.Seconds())
}

func (g *groupMetrics) lookup(elapsed time.Duration) { g.lookups.Observe(elapsed.Seconds()) }

func (g *groupMetrics) waited(elapsed time.Duration) { g.readIndexWait.Observe(elapsed.Seconds()) }

// round counts a read index round and the reads that share it.
func (g *groupMetrics) round(reads int) {
	g.rounds.Inc()
	g.reads.Add(float64(reads))
}

// queried counts what a query cost.
func (g *groupMetrics) queried(cost *nodev1.QueryCost) {
	if cost == nil {
		return
	}
	for i, item := range nodev1.CostItems() {
		g.cost[i].Add(float64(*item.Of(cost)))
	}
}

func (g *groupMetrics) leading(yes bool) {
	g.leaderMu.Lock()
	defer g.leaderMu.Unlock()
	if yes == g.led {
		return
	}
	g.led = yes
	if yes {
		g.ledGroups++
		g.leader.Set(1)
		g.elected.Inc()
	} else {
		g.ledGroups--
		g.leader.Set(0)
	}
	g.leads(g.ledGroups > 0)
}

// proposalMetrics count the commands, bytes and entries that a node proposes, by kind of command.
// The map holds the counters of each kind, to avoid a label lookup for each command.
type proposalMetrics map[raftlogv1.Kind]proposedKind

type proposedKind struct{ commands, bytes, entries prometheus.Counter }

func newProposalMetrics(set *collectors.Set) proposalMetrics {
	counter := func(what, help string) *prometheus.CounterVec {
		return set.CounterVec("skerry_proposed_"+what+"_total", help, "kind")
	}
	commands := counter("commands", "Commands that the node proposed, by kind, including retries.")
	bytes := counter("bytes", "Bytes of the commands that the node proposed, by kind.")
	entries := counter("entries", "Raft entries that the node proposed, by kind of command. Commands that share an entry each count as a fraction of it.")
	m := proposalMetrics{}
	for number, name := range raftlogv1.Kind_name {
		label := strings.ToLower(strings.TrimPrefix(name, "KIND_"))
		m[raftlogv1.Kind(number)] = proposedKind{
			commands.WithLabelValues(label), bytes.WithLabelValues(label), entries.WithLabelValues(label),
		}
	}
	return m
}

// batch counts the commands of one entry.
func (g *groupMetrics) batch(batch []*proposal) {
	g.commands.Observe(float64(len(batch)))
	for _, p := range batch {
		// Unknown kinds are not counted. The state machine refuses them anyway.
		kind, known := g.proposals[p.command.GetKind()]
		if !known {
			continue
		}
		kind.commands.Inc()
		kind.bytes.Add(float64(p.size))
		kind.entries.Add(1 / float64(len(batch)))
	}
}
