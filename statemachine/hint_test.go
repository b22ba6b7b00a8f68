package statemachine_test

import (
	"slices"
	"testing"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// hinted returns the sorted datasets that a query of tenant-wide indexes finds with a hint, and its cost. It asks three
// times, so that an outline is made, filled and used.
func (r *replica) hinted(service string, tenants ...string) (names []string, cost *nodev1.QueryCost) {
	r.t.Helper()
	q := request{tenants, 0, 9000, indexSelector, nil}.parsed(r.t)
	q.Service = service
	for round := range 3 {
		response := r.lookup(statemachine.QueryBlocks(q)).(*nodev1.QueryBlocksResponse)
		var blocks []*metastorev1.BlockMeta
		for _, encoded := range response.GetBlocks() {
			block := &metastorev1.BlockMeta{}
			if err := block.UnmarshalVT(encoded.GetBlock()); err != nil {
				r.t.Fatal(err)
			}
			blocks = append(blocks, block)
		}
		found := slices.Sorted(slices.Values(datasetNames(blocks)))
		if round > 0 && !slices.Equal(found, names) {
			r.t.Errorf("the query found %q, and then %q", names, found)
		}
		names, cost = found, response.GetCost()
	}
	return names, cost
}

// A hint means the same wherever a block is stored, with and without an outline.
func TestHintInEveryPlace(t *testing.T) {
	transfers := uint64(0)
	places := map[string]func(r *replica, serial int, datasets ...string){
		"segment": func(r *replica, serial int, datasets ...string) {
			r.apply(addCommand(withServices(serial, "", 0, datasets...)))
		},
		"index": func(r *replica, serial int, datasets ...string) {
			r.apply(addCommand(withServices(serial, "acme", 3, datasets...)))
		},
		"transfer": func(r *replica, serial int, datasets ...string) {
			segment, result := withServices(serial, "", 0, datasets...), withServices(serial, "acme", 1, datasets...)
			r.finishJob([]*metastorev1.BlockMeta{segment}, []*metastorev1.BlockMeta{result})
		},
		"head row": func(r *replica, serial int, datasets ...string) {
			transfers++
			r.accept(&raftlogv1.OutgoingTransfer{
				Stream: 1, Incarnation: 1, Tenant: "acme", Number: transfers,
				Blocks: []*metastorev1.BlockMeta{withServices(serial, "acme", 1, datasets...)},
			})
		},
	}
	for name, put := range places {
		t.Run(name, func(t *testing.T) {
			for _, outlined := range []bool{false, true} {
				r := claimed(t)
				transfers = 0
				if outlined {
					r.machine.OutlineAll()
				}
				finds := func(service, datasets string) *nodev1.QueryCost {
					t.Helper()
					names, cost := r.hinted(service, "acme")
					want(t, names, datasets)
					return cost
				}
				put(r, 1, "acme/cart", "acme/login", "acme/gone", "acme/")
				put(r, 2, "acme/login", "acme/")
				put(r, 4, "acme/unindexed", "acme/gone") // A hint never finds more than the query without it.
				finds("cart", "[acme/]")
				finds("login", "[acme/ acme/]")
				if cost := finds("nowhere", "[]"); outlined && cost.Shards+cost.BlocksTested > 0 {
					t.Errorf("with an outline, an absent service cost %v", cost)
				}

				// The first block must hide its index, and returns the hinted dataset instead.
				r.deleteService("acme", "gone", serviceCutoff)
				finds("cart", "[acme/cart]")
				finds("login", "[acme/ acme/login]")
				finds("gone", "[]")
				finds("unindexed", "[]")
				finds("nowhere", "[]")

				// This block names no service, and adds no series to its shard.
				put(r, 3, "acme/")
				finds("nowhere", "[acme/]")
				finds("cart", "[acme/ acme/cart]")
			}
		})
	}
}

// A segment stays if any tenant of the query has the service in it, or names no service.
func TestHintInSharedSegments(t *testing.T) {
	r := filled(t, withServices(1, "", 0, "a/cart", "a/", "b/login", "b/", "c/"))
	for _, test := range []struct {
		service  string
		tenants  []string
		datasets string
	}{
		{"cart", []string{"a"}, "[a/]"},
		{"cart", []string{"b"}, "[]"},
		{"cart", []string{"c"}, "[c/]"},
		{"cart", []string{"a", "b"}, "[a/ b/]"},
		{"nowhere", []string{"a", "b"}, "[]"},
		{"nowhere", []string{"a", "c"}, "[a/ c/]"},
	} {
		names, _ := r.hinted(test.service, test.tenants...)
		want(t, names, test.datasets)
	}
}
