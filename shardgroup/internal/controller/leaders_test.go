package controller

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func newLeadersController() *Controller {
	return &Controller{
		views: map[string]placement.NodeView{"x": {}, "y": {}}, transfers: map[uint64]transfer{}, leaders: map[uint64]leadership{},
	}
}

// leads reports that a node leads group 2, at the time that equals the term.
func (c *Controller) leads(node string, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	replica := &nodev1.GroupReplica{GroupId: 2, ReplicaId: 1, LeaderReplicaId: 1, Term: term}
	c.noteLeaders(&nodev1.NodeReport{Node: &clusterv1.Node{NodeId: node}, Replicas: []*nodev1.GroupReplica{replica}}, 1)
}

func TestOnlyAnElectionDeposes(t *testing.T) {
	c := newLeadersController()
	c.leads("x", 5)
	c.leads("x", 6)
	c.transfers[2] = transfer{}.next("x", time.Hour)
	c.leads("y", 7)
	c.leads("x", 6) // a late report
	if c.views["x"].Deposed != 0 || c.views["y"].Deposed != 0 {
		t.Errorf("after a transfer: %v", c.views)
	}
	c.leads("x", 8)
	if c.views["x"].Deposed != 0 || c.views["y"].Deposed == 0 {
		t.Errorf("after an election: %v", c.views)
	}
}

// A transfer is completed only once its target has reported that it leads.
func TestTransferAwaitsItsEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLeadersController()
		c.leads("x", 5)
		await := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
			defer cancel()
			return c.awaitLeader(ctx, placement.Action{Kind: placement.TransferLeader, Group: 2, Node: "y"})
		}
		if await() == nil {
			t.Error("the transfer is completed, although the old leader leads")
		}
		time.AfterFunc(time.Second, func() { c.leads("y", 6) })
		if err := await(); err != nil {
			t.Error(err)
		}
	})
}
