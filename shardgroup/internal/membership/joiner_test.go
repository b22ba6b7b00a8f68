package membership

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// greetedPeer counts Hello calls. It admits no node, as if the directory had no leader.
type greetedPeer struct {
	nodev1.NodeServiceClient
	down   atomic.Bool
	hellos atomic.Int64
}

func (p *greetedPeer) Hello(context.Context, *nodev1.HelloRequest, ...grpc.CallOption) (*nodev1.HelloResponse, error) {
	if p.down.Load() {
		return nil, errors.New("connection refused")
	}
	p.hellos.Add(1)
	return &nodev1.HelloResponse{ClusterId: "c"}, nil
}

func (p *greetedPeer) Join(context.Context, *nodev1.JoinRequest, ...grpc.CallOption) (*nodev1.JoinResponse, error) {
	return nil, errors.New("no leader")
}

// A node that waits for the directory greets every node as soon as that is up, and after that only one node in each round.
func TestWaitingNodeGreetsFewNodesAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, rounds = 30, 50
		peers := map[string]*greetedPeer{}
		n := nodeWith(t, t.Context(), func(address string) (nodev1.NodeServiceClient, error) { return peers[address], nil })
		for i := range nodes {
			peers[fmt.Sprint(i)] = &greetedPeer{}
			n.options.Join = append(n.options.Join, fmt.Sprint(i))
		}
		late := peers["0"]
		late.down.Store(true)
		// The check before the start leaves out the node's addresses, so it does not count as a greeting.
		if err := n.joiner.hello(t.Context(), nil, n.options.Join); err != nil {
			t.Fatal(err)
		}
		go n.joiner.run(t.Context())
		synctest.Wait()
		for address, peer := range peers {
			if hellos := peer.hellos.Swap(0); peer != late && hellos != 2 {
				t.Errorf("node %s got %d calls from the check and the first round, want 2", address, hellos)
			}
		}
		time.Sleep(rounds * registerInterval)
		synctest.Wait()
		again := int64(0)
		for _, peer := range peers {
			again += peer.hellos.Load()
		}
		if again == 0 || again > rounds {
			t.Errorf("%d greetings in %d rounds", again, rounds)
		}
		late.down.Store(false)
		time.Sleep(registerInterval)
		synctest.Wait()
		if late.hellos.Load() != 1 {
			t.Error("the next round has not greeted a node that came up")
		}
	})
}

// outdatedPeer runs a release whose calls this one would misread.
type outdatedPeer struct{ nodev1.NodeServiceClient }

func (outdatedPeer) Hello(context.Context, *nodev1.HelloRequest, ...grpc.CallOption) (*nodev1.HelloResponse, error) {
	node := &clusterv1.Node{NodeId: "old", Version: "0.7.0", MaxFormat: 14}
	return &nodev1.HelloResponse{ClusterId: "c", Node: node}, nil
}

func TestOnlyAStartingNodeGivesWayToAnOutdatedOne(t *testing.T) {
	n := nodeWith(t, t.Context(), func(string) (nodev1.NodeServiceClient, error) { return outdatedPeer{}, nil })
	for _, registered := range []bool{false, true} {
		n.joiner.registered.Store(registered)
		if err := n.joiner.hello(t.Context(), nil, []string{"old"}); isRefusal(err) == registered {
			t.Errorf("registered %t: %v", registered, err)
		}
	}
}
