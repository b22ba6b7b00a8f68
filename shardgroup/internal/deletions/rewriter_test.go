package deletions

import (
	"testing"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// A tenant is not scanned again while its backlog has blocks, because each scan would add all of them once more. Blocks
// whose range has moved away are dropped. So this rewriter must not read its group, and has none.
func TestBacklogIsWorkedOffWithoutAScan(t *testing.T) {
	r := &rewriter{}
	b := &backlog{blocks: make([]candidate, stepsMax+5)}
	for _, want := range []int{5, 0} {
		if err := r.work(t.Context(), "acme", b, &raftlogv1.Deletion{}); err != nil || len(b.blocks) != want {
			t.Fatalf("%d blocks are left, want %d; %v", len(b.blocks), want, err)
		}
	}
}
