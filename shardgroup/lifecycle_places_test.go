package shardgroup_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

var (
	placesSeed   = flag.Uint64("places.seed", 1, "seed of TestNodesChangePlaces")
	placesRounds = flag.Int("places.rounds", 4, "rounds of TestNodesChangePlaces")
)

// pods simulates a scheduler that assigns three data directories to three slots with fixed addresses.
type pods struct {
	*cluster
	places []string
	raft   map[string]string // the Raft address of each slot
	disks  []string          // the data directory in each slot; a name that was not used before stands for an empty disk
	ids    map[string]string // the node id on each disk
	made   int
}

func (p *pods) disk() string {
	p.made++
	return fmt.Sprint("disk-", p.made)
}

// up starts all stopped nodes at the same time.
func (p *pods) up() {
	p.t.Helper()
	for i, place := range p.places {
		if p.node(place) != nil {
			continue
		}
		node, err := p.open(p.disks[i], func(o *shardgroup.Options) {
			o.APIAddress, o.RaftAddress, o.Join = place, p.raft[place], p.places
		})
		if err != nil {
			p.t.Fatal(err)
		}
		p.ids[p.disks[i]] = node.ID()
	}
}

// replace acts like the command "skerry replace" without forcing, and retries until the command's checks pass.
func (p *pods) replace(nodeID string) {
	p.t.Helper()
	wait.For(p.t, "skerry replace to be accepted", func() bool {
		_, err := p.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_SetNodeState{
			SetNodeState: &raftlogv1.SetNodeState{NodeId: nodeID, State: clusterv1.NodeState_NODE_STATE_LOST}}})
		if err != nil && status.Code(err) != codes.FailedPrecondition {
			p.t.Fatal(err)
		}
		return err == nil
	})
}

// Some or all nodes restart with each other's addresses, and sometimes one of them has an empty disk. All nodes become ready
// without help. The empty node replaces the lost one, automatically or after skerry replace, and no acknowledged write is lost.
func TestNodesChangePlaces(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		p := &pods{cluster: cl, places: []string{"a", "b", "c"}, raft: map[string]string{}, ids: map[string]string{}}
		for _, place := range p.places {
			p.raft[place] = cl.newAddress()
			p.disks = append(p.disks, p.disk())
		}
		p.up()
		layout := shardgroup.FoundingLayout{ClusterID: uuid.New().String(), Groups: 2, CreatedAt: time.Now().UnixNano()}
		for _, place := range p.places {
			layout.Nodes = append(layout.Nodes, p.hello(p.node(place)).GetNode())
		}
		m, err := shardgroup.NewFounding(layout)
		if err != nil {
			t.Fatal(err)
		}
		for _, place := range p.places {
			if err := foundNode(t, p.node(place), m); err != nil {
				t.Fatal(err)
			}
		}
		p.ready(p.node("a"))
		random := rand.New(rand.NewPCG(*placesSeed, 0))
		var blocks []*metastorev1.BlockMeta
		for round := range *placesRounds {
			blocks = append(blocks, p.add(p.node("a"), 3*round, 3*round+3)...)
			moved := random.Perm(3)[:2+random.IntN(2)]
			for _, i := range moved {
				p.stop(p.places[i])
			}
			first := p.disks[moved[0]]
			for n := range moved[1:] {
				p.disks[moved[n]] = p.disks[moved[n+1]]
			}
			p.disks[moved[len(moved)-1]] = first
			lost := ""
			if round%2 == 1 {
				lost = p.ids[first]
				p.disks[moved[len(moved)-1]] = p.disk()
			}
			t.Logf("round %d: %v move, disks %v, lost %q", round, moved, p.disks, lost)
			p.up()
			for _, place := range p.places {
				p.ready(p.node(place))
			}
			if lost != "" {
				if round%4 == 1 { // in these rounds the cluster must rebuild the lost node's replicas by itself, before "skerry replace" runs
					p.settings(&clusterv1.Settings{RepairAfter: int64(10 * time.Second)})
					p.awaitOn(p.node("a").ID(), p.node("b").ID(), p.node("c").ID())
					p.settings(&clusterv1.Settings{})
				}
				p.replace(lost)
				p.awaitOn(p.node("a").ID(), p.node("b").ID(), p.node("c").ID())
			}
			for _, place := range p.places {
				wantBlocks(t, p.node(place), rangeMapSoon(t, p.node(place)), blocks)
			}
		}
	})
}

// A node's address is reassigned to another node that now responds there. The displaced node keeps running, does not reclaim the
// address, and is registered again at its next start.
func TestDisplacedNodeLivesOn(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		c := cl.node("c")
		closed := false
		t.Cleanup(func() {
			if !closed {
				_ = c.Close()
			}
		})
		// The new node stays unready: the displaced node is still alive, so its replicas are not rebuilt on the new node.
		x, err := cl.open("x", at("c"))
		if err != nil {
			t.Fatal(err)
		}
		placeOf := func(m *clusterv1.RangeMap, id string) string {
			for _, node := range m.GetNodes() {
				if node.GetNodeId() == id {
					return node.GetApiAddress()
				}
			}
			return "unknown"
		}

		wait.For(t, "the displaced node to be refused", func() bool {
			_, err := cl.node("a").Service().Join(t.Context(),
				&nodev1.JoinRequest{Node: cl.hello(c).GetNode(), ClusterId: c.ClusterID(), ProcessId: cl.hello(c).GetProcessId()})
			return status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), "the address c reaches node "+x.ID()+" instead of node "+c.ID())
		})
		if m := cl.state().GetMap(); placeOf(m, x.ID()) != "c" || placeOf(m, c.ID()) != "" {
			t.Errorf("the directory has %v", m.GetNodes())
		}
		cl.add(cl.node("a"), 0, 3)
		select {
		case err := <-c.Failed():
			t.Fatalf("the displaced node ends: %v", err)
		default:
		}
		closed = true
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		cl.start("c", at("elsewhere"))
		if m := cl.state().GetMap(); placeOf(m, x.ID()) != "c" || placeOf(m, c.ID()) != "elsewhere" {
			t.Errorf("the directory has %v", m.GetNodes())
		}
	})
}
