package raft

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// A restart times out if dragonboat does not unload the old replica, or does not load the new one.
func TestRestartsAreGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		busy := func() error { return dragonboat.ErrShardAlreadyExist }
		if err := untilUnloaded(t.Context(), busy); !errors.Is(err, fault.ErrNotReady) || time.Since(begin) > 11*time.Second {
			t.Errorf("%v after %s", err, time.Since(begin))
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		begin = time.Now()
		if err := untilUnloaded(ctx, busy); !errors.Is(err, fault.ErrNotReady) || time.Since(begin) > 0 {
			t.Errorf("%v after %s", err, time.Since(begin))
		}
	})
}

// noStarts fails the test if a replica of a data group starts.
type noStarts struct{ quietNode }

func (n noStarts) Starts(g *Replica) func(context.Context, uint64) {
	if g.GroupID != clusterv1.DirectoryGroup {
		n.t.Errorf("duties for replica %d of group %d", g.ID, g.GroupID)
	}
	return n.quietNode.Starts(g)
}

// Listener.Starts is not called for a replica that is refused at its start.
func TestRefusedReplicasHaveNoDuties(t *testing.T) {
	h := openHostWith(t, noStarts{quietNode{t: t}})
	local, err := h.engine.DB(nodeNamespace)
	if err == nil {
		err = recordReplica(h.engine, local, 2, 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	other := &clusterv1.Group{GroupId: 2, Replicas: []*clusterv1.Replica{{ReplicaId: 5, NodeId: h.nodeID}}}
	if _, err := h.Place(other); !errors.Is(err, ErrReplaced) || h.Replica(2) != nil {
		t.Errorf("got %v", err)
	}
}
