package shardgroup_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
)

// delayed is a Raft transport on which each batch of messages takes longer.
type delayed struct {
	config.TransportFactory
	by time.Duration
}

func (d delayed) Create(c config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	return delayedTransport{d.TransportFactory.Create(c, messages, chunks), d.by}
}

type delayedTransport struct {
	raftio.ITransport
	by time.Duration
}

func (d delayedTransport) GetConnection(ctx context.Context, to string) (raftio.IConnection, error) {
	conn, err := d.ITransport.GetConnection(ctx, to)
	return delayedConnection{conn, d.by, ctx}, err
}

type delayedConnection struct {
	raftio.IConnection
	by   time.Duration
	life context.Context
}

func (d delayedConnection) SendMessageBatch(batch raftpb.MessageBatch) error {
	pace(d.life, d.by)
	return d.IConnection.SendMessageBatch(batch)
}

// A cluster with a long RTT, whose commits are as slow as that suggests, replaces a node, moves a range, and hands over its leaders.
func TestLongRTT(t *testing.T) {
	for _, rtt := range []time.Duration{500 * time.Millisecond, 2 * time.Second} {
		t.Run(rtt.String(), func(t *testing.T) {
			simulated(t, func(t *testing.T, cl *cluster) { testLongRTT(t, cl, rtt) })
		})
	}
}

func testLongRTT(t *testing.T, cl *cluster, rtt time.Duration) {
	cl.change = func(o *shardgroup.Options) {
		o.RTT, o.HeartbeatInterval, o.Transport = rtt, time.Second, delayed{o.Transport, rtt / 2}
	}
	await := func(what string, condition func() bool) {
		t.Helper()
		began := time.Now()
		for ; !condition(); time.Sleep(rtt) {
			if time.Since(began) > 400*rtt {
				t.Fatalf("waited in vain for %s", what)
			}
		}
		t.Logf("waited %s for %s", time.Since(began), what)
	}
	allReady := func() bool {
		return !slices.ContainsFunc(cl.running(), func(node *shardgroup.Node) bool { return node.Ready() != nil })
	}
	var records []*clusterv1.Node
	for _, name := range trio {
		records = append(records, cl.hello(cl.mustOpen(name, nil)).GetNode())
	}
	first := cl.founding(2, records...)
	for _, node := range cl.running() {
		if err := foundNode(t, node, first); err != nil {
			t.Fatal(err)
		}
	}
	await("the new cluster", allReady)
	blocks := cl.add(cl.node("a"), 0, 3)

	lost := cl.node("c").ID()
	cl.stop("c")
	d := cl.mustOpen("d", nil)
	await("the new node", allReady)
	cl.setState(lost, clusterv1.NodeState_NODE_STATE_LOST)
	await("the repair", func() bool {
		m := d.Map().Proto()
		lacking := slices.ContainsFunc(m.GetGroups(), func(g *clusterv1.Group) bool { return len(g.Voters()) != 3 })
		return !lacking && stateOf(m, lost) == clusterv1.NodeState_NODE_STATE_REMOVED
	})

	streams := d.Map().Lookup(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(1))
	move := cl.do(&nodev1.OperateRequest{Force: true, Action: &nodev1.OperateRequest_Move{
		Move: &nodev1.MoveAction{RangeId: streams.GetRangeId(), GroupId: next(d.Map(), streams.GetGroupId())},
	}}).GetOperationId()
	await("the move", func() bool { return cl.operation(move).GetState() == clusterv1.Operation_STATE_DONE })

	cl.setState(cl.node("a").ID(), clusterv1.NodeState_NODE_STATE_DRAINING)
	cl.setState(cl.node("b").ID(), clusterv1.NodeState_NODE_STATE_DRAINING)
	await("the leaders to leave the drained nodes", func() bool { return leads(d) == len(first.GetGroups()) })
	if err := d.Drain(t.Context()); err != nil {
		t.Errorf("a node that stops has not handed over: %v", err)
	}
	cl.stop("d")
	d = cl.mustOpen("d", nil)
	await("the restart", allReady)
	wantBlocks(t, d, rangeMapSoon(t, d), blocks)

	e := cl.mustOpen("e", nil)
	await("another new node", allReady)
	cl.setState(d.ID(), clusterv1.NodeState_NODE_STATE_DECOMMISSIONING)
	await("the decommission", func() bool { return stateOf(e.Map().Proto(), d.ID()) == clusterv1.NodeState_NODE_STATE_REMOVED })
}
