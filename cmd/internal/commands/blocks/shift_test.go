package blocks

import (
	"os"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/cli/blockfile"
)

// All blocks are shifted by the same amount, including their ids and the times of their datasets.
func TestShift(t *testing.T) {
	const file = "../../../../proto/testdata/blocks/L2.pb"
	end := time.Date(2031, 2, 3, 4, 5, 6, 7_000_000, time.UTC)
	by, err := ShiftTo(end, []string{file})
	if err != nil {
		t.Fatal(err)
	}
	input, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer input.Close()
	newest := int64(0)
	for block, err := range blockfile.Blocks(input) {
		if err != nil {
			t.Fatal(err)
		}
		moved := proto.CloneOf(block)
		if err := Shift(moved, by); err != nil {
			t.Fatal(err)
		}
		newest = max(newest, moved.MaxTime)
		if moved.Id == block.Id || moved.Id[10:] != block.Id[10:] || moved.MinTime-block.MinTime != by.Milliseconds() ||
			moved.Datasets[0].MaxTime-block.Datasets[0].MaxTime != by.Milliseconds() {
			t.Errorf("%v became %v", block, moved)
		}
		if err := Shift(moved, -by); err != nil || !proto.Equal(moved, block) {
			t.Errorf("moved back: %v, %v", moved, err)
		}
	}
	if newest != end.UnixMilli() {
		t.Errorf("the newest is of %v", time.UnixMilli(newest).UTC())
	}
}
