package nodev1_test

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Every field of QueryCost must be listed in CostItems and summed by Add.
func TestCostItemsAreAllFigures(t *testing.T) {
	fields := (&nodev1.QueryCost{}).ProtoReflect().Descriptor().Fields()
	if fields.Len() != len(nodev1.CostItems()) {
		t.Fatalf("the message has %d figures, the list %d", fields.Len(), len(nodev1.CostItems()))
	}
	one := &nodev1.QueryCost{}
	for i, item := range nodev1.CostItems() {
		*item.Of(one) = uint64(i + 1)
		field := fields.ByName(protoreflect.Name(item.Name))
		if field == nil || one.ProtoReflect().Get(field).Uint() != uint64(i+1) {
			t.Errorf("%s is not the figure of that name", item.Name)
		}
	}
	sum := &nodev1.QueryCost{}
	sum.Add(one)
	sum.Add(nil)
	sum.Add(one)
	for i, item := range nodev1.CostItems() {
		if got := *item.Of(sum); got != 2*uint64(i+1) {
			t.Errorf("%s adds up to %d", item.Name, got)
		}
	}
}
