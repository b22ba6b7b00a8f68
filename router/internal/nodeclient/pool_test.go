package nodeclient

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Every call resolves a name to all its addresses. A name that cannot be resolved is returned unchanged, and does not delay the others
// for long.
func TestResolve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := map[string][]string{
			"one.test": {"10.0.0.1"}, "nodes.test": {"10.0.0.1", "::ffff:10.0.0.2", "fd00::3"}, "many.test": nil,
		}
		for i := range 3 * placesMax {
			names["many.test"] = append(names["many.test"], netip.AddrFrom4([4]byte{10, 1, 0, byte(i)}).String())
		}
		look := func(ctx context.Context, _, host string) ([]netip.Addr, error) {
			if host == "slow.test" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			var ips []netip.Addr
			for _, ip := range names[host] {
				ips = append(ips, netip.MustParseAddr(ip))
			}
			if ips == nil {
				return nil, errors.New("no such host")
			}
			return ips, nil
		}
		got := func(addresses ...string) []string {
			found := resolve(t.Context(), look, addresses)
			slices.Sort(found)
			return found
		}
		for _, same := range []string{"one.test:1", "none.test:1", "10.0.0.1:1", "[fd00::1]:1", "nonsense", "slow.test:1"} {
			if found := got(same); !slices.Equal(found, []string{same}) {
				t.Errorf("%s became %q", same, found)
			}
		}
		begin := time.Now()
		want := []string{"nodes.test:1@10.0.0.1", "nodes.test:1@10.0.0.2", "nodes.test:1@fd00::3", "slow.test:1", "slow.test:2"}
		if found := got("slow.test:1", "slow.test:2", "nodes.test:1"); !slices.Equal(found, want) || time.Since(begin) > lookupTimeout {
			t.Errorf("found %q after %s", found, time.Since(begin))
		}
		names["nodes.test"] = []string{"10.0.0.7", "10.0.0.8"}
		if found := got("nodes.test:1"); !slices.Equal(found, []string{"nodes.test:1@10.0.0.7", "nodes.test:1@10.0.0.8"}) {
			t.Errorf("after a change: %q", found)
		}
		asked := map[string]bool{}
		for range 100 {
			found := got("many.test:1")
			if len(found) != placesMax {
				t.Fatalf("%d addresses at a time", len(found))
			}
			for _, place := range found {
				asked[place] = true
			}
		}
		if len(asked) != 3*placesMax {
			t.Errorf("only %d of %d nodes were ever asked", len(asked), 3*placesMax)
		}
	})
}

func TestPoolIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool, err := NewPool(PoolOptions{MaxConnections: 2})
		if err != nil {
			t.Fatal(err)
		}
		defer pool.Close()
		ask := func(address string) error {
			_, err := pool.Client(address)
			return err
		}
		for _, address := range []string{"a:1", "b:1", "a:1"} {
			if err := ask(address); err != nil {
				t.Fatal(err)
			}
		}
		if err := ask("c:1"); err == nil {
			t.Error("a third connection, though both are in use")
		}
		time.Sleep(unusedTime)
		pool.connections["a:1"].calls.Add(1)
		if err := ask("c:1"); err != nil || pool.connections["a:1"] == nil || pool.connections["b:1"] != nil {
			t.Errorf("%v: want the idle one's place, not the one's with a call", err)
		}
		// Retain closes connections to nodes that have left the map, unless they are in use.
		time.Sleep(unusedTime)
		pool.Retain(func(string) bool { return false })
		if pool.Len() != 1 || pool.connections["a:1"] == nil {
			t.Errorf("%d connections kept, want the one with a call", pool.Len())
		}
		pool.Close()
		if err := ask("a:1"); !errors.Is(err, ErrPoolClosed) {
			t.Errorf("a closed pool says %v", err)
		}
	})
}

func TestRemovedNodesAreNotDialledForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		up := &clusterv1.Node{NodeId: "a", ApiAddress: "a:1", RaftAddress: "a:2", State: clusterv1.NodeState_NODE_STATE_UP}
		layout, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{ClusterID: "c", Node: up, Groups: 1, StreamGroups: 1})
		if err != nil {
			t.Fatal(err)
		}
		layout.Nodes = append(layout.Nodes, &clusterv1.Node{NodeId: "b", ApiAddress: "b:1", State: clusterv1.NodeState_NODE_STATE_REMOVED})
		m, mapErr := clusterv1.NewMap(layout)
		pool, err := NewPool(PoolOptions{})
		if mapErr != nil || err != nil {
			t.Fatal(mapErr, err)
		}
		defer pool.Close()
		nodes := pooledNodes{pool: pool}
		for _, node := range layout.Nodes {
			if _, err := nodes.NodeClient(node); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(unusedTime)
		if nodes.Retain(m); pool.Len() != 1 || pool.connections["a:1"] == nil {
			t.Errorf("%d connections are kept, want only that of the live node", pool.Len())
		}
	})
}
