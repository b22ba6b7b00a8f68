package shardgroup_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// closedDoor is a node client that refuses every Join.
type closedDoor struct{ nodev1.NodeServiceClient }

func (closedDoor) Join(context.Context, *nodev1.JoinRequest, ...grpc.CallOption) (*nodev1.JoinResponse, error) {
	return nil, status.Error(codes.Unavailable, "come back later")
}

// A node whose -join addresses lead to a cluster refuses to bootstrap another one, even while that cluster does not admit it.
// Addresses that do not respond are ignored.
func TestNothingIsFoundedBesideACluster(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		a := cl.start("a", func(o *shardgroup.Options) { o.Found = true })
		d, err := cl.open("d", func(o *shardgroup.Options) {
			o.Join = []string{"d", "b", "a"}
			o.Peers = func(address string) (nodev1.NodeServiceClient, error) {
				client, err := cl.peer(address)
				return closedDoor{client}, err
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		founding, err := shardgroup.NewFounding(shardgroup.FoundingLayout{ClusterID: uuid.New().String(),
			Nodes: []*clusterv1.Node{cl.hello(d).GetNode()}})
		if err != nil {
			t.Fatal(err)
		}
		err = foundNode(t, d, founding)
		if status.Code(err) != codes.FailedPrecondition ||
			!strings.Contains(err.Error(), "cluster "+a.ClusterID()+", found at a, has not let this node in yet") || d.ClusterID() != "" {
			t.Fatalf("founded beside cluster %s: %v, the node has %q", a.ClusterID(), err, d.ClusterID())
		}
		wait.For(t, "the reason", func() bool {
			err := d.Ready().Error()
			return strings.Contains(err, "cluster "+a.ClusterID()) && strings.Contains(err, "come back later") && !strings.Contains(err, "skerry init")
		})
		cl.hide("a", true)
		if err := foundNode(t, d, founding); err != nil {
			t.Fatal(err)
		}
		cl.ready(d)
	})
}

// One DNS name resolves to all nodes, including the new one. The new node keeps resolving it until one of the nodes belongs to a
// cluster.
func TestJoinThroughOneName(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		waits, err := cl.open("b", func(o *shardgroup.Options) { o.Join = nil })
		if err != nil {
			t.Fatal(err)
		}
		asked := make(chan struct{}, 100)
		d, err := cl.open("d", func(o *shardgroup.Options) {
			o.Join = []string{"all"}
			o.Resolve = func(_ context.Context, addresses []string) []string {
				if !slices.Equal(addresses, []string{"all"}) {
					t.Errorf("looked up %q", addresses)
				}
				select {
				case asked <- struct{}{}:
				default:
				}
				if cl.node("a") == nil {
					return []string{"d", "b"}
				}
				return []string{"d", "b", "a"}
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		<-asked
		a := cl.start("a", func(o *shardgroup.Options) { o.Found = true })
		cl.ready(d)
		if d.ClusterID() != a.ClusterID() || waits.ClusterID() != "" {
			t.Errorf("d is in cluster %q, b in %q, a founded %q", d.ClusterID(), waits.ClusterID(), a.ClusterID())
		}
	})
}

// If -join leads to two clusters, for example because a pod got the address of another cluster's pod, a new node joins neither
// until only one is left.
func TestNodeChoosesNoCluster(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		a := cl.start("a", func(o *shardgroup.Options) { o.Found, o.Join = true, nil })
		b := cl.start("b", func(o *shardgroup.Options) { o.Found, o.Join = true, nil })
		d, err := cl.open("d", nil)
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the reason", func() bool {
			err := d.Ready().Error()
			return strings.Contains(err, "the node at b belongs to cluster "+b.ClusterID()+": list only nodes of one cluster in -join")
		})
		cl.stop("b")
		cl.ready(d)
		if d.ClusterID() != a.ClusterID() {
			t.Errorf("the node entered cluster %q, want %q", d.ClusterID(), a.ClusterID())
		}
	})
}
