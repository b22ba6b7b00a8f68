package fanout

import (
	"testing"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// The explanation of a query over very many groups fits into a trailer.
func TestExplanationIsBounded(t *testing.T) {
	cost := NewCost()
	for group := range uint64(5000) {
		cost.called(group, "0123456789abcdef0123456789abcdef0123", time.Duration(group))
		cost.Answered(group, &nodev1.QueryCost{Shards: 1, BytesReturned: 1 << 60})
	}
	e := cost.Explain()
	if e.GetGroupsAsked() != 5000 || e.GetCost().GetShards() != 5000 || len(e.GetGroups()) != explainedGroups || e.GetGroups()[0].GetGroupId() != 4800 {
		t.Errorf("%d groups asked, %d listed from %v", e.GetGroupsAsked(), len(e.GetGroups()), e.GetGroups()[0])
	}
	if size := e.SizeVT(); size > 32<<10 {
		t.Errorf("%d bytes", size)
	}
}

// With tracing off, the spans of node calls allocate nothing.
func TestNoTracingCostsNothing(t *testing.T) {
	var none tracing
	if n := testing.AllocsPerRun(100, func() {
		_, span := none.call(t.Context(), "QueryMetadata", 2, "n1")
		none.endCall(span, nil)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
