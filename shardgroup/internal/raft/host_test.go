package raft

import (
	"context"
	"path/filepath"
	"testing"
	"time"
	"uuid"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// openHost returns the host of a cluster of one node, with a replica of the directory.
func openHost(t *testing.T) *Host {
	t.Helper()
	return openHostWith(t, quietNode{t: t})
}

// openHostWith is like openHost, with the given listener. The listener cannot be changed once replicas run.
func openHostWith(t *testing.T, listener Listener) *Host {
	t.Helper()
	h, first := openEmptyHost(t, listener, true, false)
	if _, err := h.Place(first.GetGroups()[0]); err != nil {
		t.Fatal(err)
	}
	return h
}

// openEmptyHost returns a host without replicas, and the first map of its cluster.
func openEmptyHost(t *testing.T, listener Listener, hasFirstMap, restoring bool) (*Host, *clusterv1.RangeMap) {
	t.Helper()
	dir, nodeID := filepath.Join(t.TempDir(), "node"), uuid.New().String()
	engine, err := kv.OpenEngine(filepath.Join(dir, "store"), kv.EngineOptions{Durability: kv.NoWAL, CompactAfter: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	})
	first, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{
		ClusterID: "c", Node: &clusterv1.Node{NodeId: nodeID, State: clusterv1.NodeState_NODE_STATE_UP, MaxFormat: clusterv1.MaxFormat}, Groups: 1, StreamGroups: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	node := quietNode{t: t, restoring: restoring}
	if hasFirstMap {
		node.first = first
	}
	h := NewHost(t.Context(), Options{
		DataDir: dir, NodeID: nodeID, RaftAddress: addresstest.Free(t, addresstest.OwnIP()), RTT: 10 * time.Millisecond, RecordWork: DefaultRecordWork,
		Engine: engine, Cache: statemachine.NewCache(1 << 20), Clock: clock.New(time.Now, nil, func() bool { return true }),
		Metrics: NewMetrics(), Registerer: prometheus.NewRegistry(),
		Disk: node, Cluster: node, Listener: listener,
	}, zap.NewNop())
	h.SetAddress(nodeID, h.options.RaftAddress)
	if err := h.Open("c"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Close)
	return h, first
}

// quietNode is a stub of the host's callbacks. It reports a large disk, and otherwise does nothing.
type quietNode struct {
	t         testing.TB
	first     *clusterv1.RangeMap
	restoring bool
}

func (quietNode) Room() (free, kept uint64)                     { return 1 << 40, 0 }
func (quietNode) Synced(time.Duration)                          {}
func (n quietNode) Restoring() bool                             { return n.restoring }
func (n quietNode) FirstMap() *clusterv1.RangeMap               { return n.first }
func (quietNode) Incomplete(context.Context) map[uint64]bool    { return nil }
func (quietNode) EnterFormat(uint32) error                      { return nil }
func (quietNode) Journaling() bool                              { return false }
func (quietNode) Starts(*Replica) func(context.Context, uint64) { return nil }
func (quietNode) Ended(uint64)                                  {}
func (quietNode) Applied(uint64)                                {}
func (quietNode) Led(_, _ uint64)                               {}
func (quietNode) Changed()                                      {}
func (quietNode) Quarantine(*metastorev1.BlockMeta, error)      {}
func (n quietNode) Fail(err error)                              { n.t.Error(err) }
