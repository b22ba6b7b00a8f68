package shardgroup_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// A node that is declared lost is replaced, and refused when it returns.
func TestLostNodeIsReplaced(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		blocks := cl.add(cl.node("a"), 0, 6)
		lost := cl.node("c").ID()
		cl.stop("c")
		_, err := cl.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_SetNodeState{
			SetNodeState: &raftlogv1.SetNodeState{NodeId: lost, State: clusterv1.NodeState_NODE_STATE_LOST}}})
		if err == nil || !strings.Contains(err.Error(), "too few other nodes available") || strings.Contains(err.Error(), "the node is alive") {
			t.Errorf("got %v; want to hear of missing nodes, not that the one that has ended lives", err)
		}
		// Start node d only now. Had it started while all nodes were alive, the balancer would have moved replicas to it.
		cl.start("d", nil)
		cl.setState(lost, clusterv1.NodeState_NODE_STATE_LOST)
		cl.awaitOn(cl.node("a").ID(), cl.node("b").ID(), cl.node("d").ID())
		wait.For(t, "the node to be removed", func() bool {
			return stateOf(cl.state().GetMap(), lost) == clusterv1.NodeState_NODE_STATE_REMOVED
		})
		wantBlocks(t, cl.node("d"), rangeMapSoon(t, cl.node("d")), blocks)
		_, err = cl.open("c", nil)
		wantRefusal(t, "a lost node", err, "was removed from the cluster")
	})
}

// asked counts a node's RangeMap calls to other nodes.
type asked struct {
	nodev1.NodeServiceClient
	count *atomic.Int64
}

func (a asked) RangeMap(ctx context.Context, request *nodev1.RangeMapRequest, options ...grpc.CallOption) (*nodev1.RangeMapResponse, error) {
	a.count.Add(1)
	return a.NodeServiceClient.RangeMap(ctx, request, options...)
}

// A node returns after its replicas were rebuilt elsewhere. It removes its old replicas, but only after the directory has confirmed the
// removal. The removal completes even if the node crashes between any two steps. Then the node gets new replicas of the same groups.
func TestReplicasLeaveAndComeBack(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		blocks := cl.add(cl.node("a"), 0, 6)
		cl.settings(&clusterv1.Settings{RepairAfter: int64(10 * time.Second)})
		old := cl.node("c").Recorded()
		cl.stop("c")
		// Start node d only now. Had it started while all nodes were alive, the balancer would have moved replicas to it.
		cl.start("d", nil)
		cl.awaitOn(cl.node("a").ID(), cl.node("b").ID(), cl.node("d").ID())
		cl.settings(&clusterv1.Settings{})
		var content []byte
		wait.For(t, "d to store a map without the replicas of c", func() bool {
			var err error
			content, err = os.ReadFile(filepath.Join(cl.dir, "d", "map.pb"))
			stored := &clusterv1.RangeMap{}
			if err != nil || stored.UnmarshalVT(content) != nil {
				return false
			}
			return !slices.ContainsFunc(stored.GetGroups(), func(g *clusterv1.Group) bool { return g.Replica(old[g.GetGroupId()]) != nil })
		})
		cl.stop("a")
		cl.stop("b")
		// Only node d is running, so no quorum can confirm a removal. Start node c with a map that tells it to remove its replicas.
		writeFile(t, filepath.Join(cl.dir, "c", "map.pb"), string(content))
		var questions atomic.Int64
		c, err := cl.open("c", func(o *shardgroup.Options) {
			o.Peers = func(address string) (nodev1.NodeServiceClient, error) {
				client, err := cl.peer(address)
				return asked{client, &questions}, err
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "questions", func() bool { return questions.Load() >= 4 })
		if recorded := c.Recorded(); len(recorded) != len(old) {
			t.Fatalf("the node has replicas %v, had %v", recorded, old)
		}
		cl.stop("c")
		for _, name := range []string{"a", "b"} {
			cl.mustOpen(name, nil)
		}
		cl.ready(cl.node("a"))
		crash := errors.New("crash")
		for _, step := range []string{"marked", "log removed", "store emptied"} {
			reached := make(chan struct{})
			tell := sync.OnceFunc(func() { close(reached) })
			var crashed atomic.Bool
			_, err := cl.open("c", func(o *shardgroup.Options) {
				o.OnRemoval(func(at string) error {
					if at != step && !crashed.Load() {
						return nil
					}
					crashed.Store(true)
					tell()
					return crash
				})
			})
			if err != nil { // the node must start even if a removal fails
				t.Fatal(err)
			}
			<-reached
			cl.stop("c")
		}
		c = cl.start("c", nil)
		wait.For(t, "the old replicas to be gone", func() bool {
			for group, replica := range c.Recorded() {
				if old[group] == replica { // compare ids, because the balancer may already have placed a new replica of the group here
					return false
				}
			}
			return true
		})
		cl.setState(cl.node("d").ID(), clusterv1.NodeState_NODE_STATE_DECOMMISSIONING)
		cl.awaitOn(cl.node("a").ID(), cl.node("b").ID(), c.ID())
		for group, replica := range c.Recorded() {
			if old[group] >= replica {
				t.Errorf("group %d has replica %d, had %d", group, replica, old[group])
			}
		}
		wantBlocks(t, c, rangeMapSoon(t, c), blocks)
		if !slices.Equal(c.Groups(), []uint64{1, 2, 3}) {
			t.Errorf("the node has groups %v", c.Groups())
		}
	})
}

// A replica that joined as a learner and was promoted still votes after a restart, before and after its log is compacted.
func TestPromotedReplicasRestart(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.start("a", func(o *shardgroup.Options) { o.Found = true })
		cl.start("b", nil)
		cl.start("c", nil)
		cl.awaitVoters(3)
		blocks := cl.add(cl.node("a"), 0, 3)
		cl.stop("b")
		cl.start("b", nil)
		for _, name := range []string{"b", "c"} {
			if err := cl.node(name).CompactLogs(); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{"b", "c"} {
			cl.stop(name)
			cl.start(name, nil)
		}
		blocks = append(blocks, cl.add(cl.node("b"), 3, 6)...)
		cl.stop("a")
		// These writes need a quorum, so they prove that both nodes vote.
		blocks = append(blocks, cl.add(cl.node("b"), 6, 9)...)
		wantBlocks(t, cl.node("c"), rangeMapSoon(t, cl.node("c")), blocks)
	})
}
