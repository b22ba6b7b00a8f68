package index

import (
	"slices"
	"testing"
)

// A query may name thousands of tenants that each have their own shard. It must not look up every tenant in every shard.
func TestFewStringsAreLookedUpAmongManyTenants(t *testing.T) {
	d := newDictionary(1)
	for _, text := range []string{"b", "label", "a"} {
		d.addString(text)
	}
	shard := terms{dictionary: d, strings: d.strings}
	for _, names := range [][]string{{"a", "b"}, {"a", "b", "c", "d", "e", "f"}} {
		if got := shard.numbers(newAskedTenants(names)).numbers; !slices.Equal(got, []int32{1, 3}) {
			t.Errorf("%q are %v", names, got)
		}
	}
	// The lookup must use the map of tenants, and not iterate over the list.
	asked := newAskedTenants([]string{"a", "b", "c", "d", "e", "f"})
	delete(asked.known, "b")
	if got := shard.numbers(asked).numbers; !slices.Equal(got, []int32{3}) {
		t.Errorf("each of %d tenants was looked up in a shard with %d strings: %v", len(asked.names), len(shard.strings), got)
	}
}
