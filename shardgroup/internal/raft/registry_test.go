package raft

import "testing"

// A node's address may change after its replicas are registered. Resolving an unknown replica or address is an error.
func TestRegistryResolves(t *testing.T) {
	r := newRegistry()
	if _, err := r.Create("", 4, nil); err != nil {
		t.Fatal(err)
	}
	r.Add(2, 11, "node-a")
	if _, _, err := r.Resolve(2, 11); err == nil {
		t.Error("a node without address was resolved")
	}
	for _, address := range []string{"a:1", "b:2"} {
		r.setAddress("node-a", address)
		if got, key, err := r.Resolve(2, 11); err != nil || got != address || key == "" {
			t.Errorf("%q by %q, %v, want %q", got, key, err, address)
		}
	}
	// The groups are spread over a few shared connections to an address.
	keys := map[string]bool{}
	for group := range uint64(100) {
		r.Add(group, 11, "node-a")
		_, key, err := r.Resolve(group, 11)
		if err != nil {
			t.Fatal(err)
		}
		keys[key] = true
	}
	if len(keys) != raftConnections {
		t.Errorf("%d connections to one node, want %d", len(keys), raftConnections)
	}
	r.setAddress("node-b", "c:3")
	r.Add(2, 11, "node-b")
	if got, _, err := r.Resolve(2, 11); err != nil || got != "c:3" {
		t.Errorf("%q, %v: want the node that the replica is on now", got, err)
	}
	r.Remove(2, 11)
	if _, _, err := r.Resolve(2, 11); err == nil {
		t.Error("a replica that was removed was resolved")
	}
	r.RemoveShard(3)
	if _, _, err := r.Resolve(3, 11); err == nil {
		t.Error("a replica of a group that was removed was resolved")
	}
}

// Each group has its own alias of an address, even if the address is learned late or changes. The connections are still shared.
func TestRegistryNamesAddressesByGroup(t *testing.T) {
	r := newRegistry()
	r.named = true
	for group := range uint64(4) {
		r.Add(group, 11, "node-a")
	}
	for _, address := range []string{"a:1", "[::1]:2"} {
		r.setAddress("node-a", address)
		targets, keys := map[string]bool{}, map[string]bool{}
		for group := range uint64(4) {
			target, key, err := r.Resolve(group, 11)
			if err != nil || addressOf(target) != address {
				t.Errorf("%q, %v, want a name of %s", target, err, address)
			}
			targets[target], keys[key] = true, true
		}
		if len(targets) != 4 || len(keys) != raftConnections {
			t.Errorf("names %v, connections %v", targets, keys)
		}
	}
}

// Dragonboat calls Add or Resolve for each message, so neither may allocate or wait for other readers of the registry.
func TestRegistryIsCheapForEachMessage(t *testing.T) {
	r := newRegistry()
	r.setAddress("node-a", "a:1")
	r.Add(2, 11, "node-a")
	r.mu.RLock() // simulate a concurrent call for another message
	defer r.mu.RUnlock()
	allocated := testing.AllocsPerRun(100, func() {
		r.Add(2, 11, "node-a")
		if _, _, err := r.Resolve(2, 11); err != nil {
			t.Error(err)
		}
	})
	if allocated > 0 {
		t.Errorf("%v allocations", allocated)
	}
}
