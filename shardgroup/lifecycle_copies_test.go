package shardgroup_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// The function at returns an option that gives a node the given API address.
func at(api string) func(*shardgroup.Options) {
	return func(o *shardgroup.Options) { o.APIAddress = api }
}

// If two processes run on copies of a data directory, one is refused before it starts a replica. The process that starts later is
// refused as long as the earlier one still responds. An outdated copy is always refused, however often it tries.
func TestCopiesAreRefused(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		cl.stop("b")
		cl.copy("b", "old")
		cl.start("b", nil)
		_, err := cl.open("old", at("old"))
		wantRefusal(t, "a twin", err, "another process runs as node")
		cl.stop("b")
		for range 3 {
			_, err = cl.open("old", at("old"))
			wantRefusal(t, "an old copy", err, "has started 2 times, but this data directory records only 1")
			// Start the old copy at the original's address, as if a machine had been rolled back.
			_, err = cl.open("old", at("b"))
			wantRefusal(t, "an old copy at the same address", err, "has started 2 times, but this data directory records only 1")
		}
		// An up-to-date copy can replace the stopped original. From then on, only the copy may start.
		cl.copy("b", "moved")
		cl.start("moved", at("moved"))
		for range 2 {
			_, err = cl.open("b", nil)
			wantRefusal(t, "the original of a copy", err, "has started 3 times, but this data directory records only 2")
			cl.stop("moved")
		}
		cl.start("moved", at("moved"))
	})
}

// A process exits when it learns that another process has since started with the same node identity.
func TestProcessThatWasReplacedEnds(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		b := cl.node("b")
		cl.hide("b", true)
		moved := proto.CloneOf(cl.hello(b).GetNode())
		moved.Boots, moved.ApiAddress, moved.RaftAddress = moved.GetBoots()+1, "moved", cl.newAddress()
		retried(t, func() (*nodev1.JoinResponse, error) {
			return cl.node("a").Service().Join(t.Context(), &nodev1.JoinRequest{Node: moved, ClusterId: b.ClusterID(), ProcessId: "another"})
		})
		wantFault(t, b, "has started 2 times, but this data directory records only 1")
		for _, name := range []string{"a", "c"} {
			select {
			case err := <-cl.node(name).Failed():
				t.Errorf("%s ends: %v", name, err)
			default:
			}
		}
	})
}

// A node is not harmed when a peer's address now belongs to a node of another cluster.
func TestOtherClusterAtAnAddress(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		for _, name := range []string{"a", "b", "c"} {
			cl.stop(name)
		}
		other := cl.start("stranger", func(o *shardgroup.Options) { o.Found, o.APIAddress = true, "a" })
		c, err := cl.open("c", func(o *shardgroup.Options) { o.Join = []string{"a"} })
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the reason", func() bool {
			err := c.Ready()
			return err != nil && strings.Contains(err.Error(), "a node of another cluster responded: the responding node is in cluster "+other.ClusterID())
		})
		cl.stop("a")
		for _, name := range []string{"a", "b"} {
			cl.mustOpen(name, nil)
		}
		cl.ready(c)
	})
}
