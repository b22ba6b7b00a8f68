package load

import (
	"encoding/binary"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// size is the result of counting a range.
type size struct {
	points []point
	// blocks is the group's block count at the time of the count. The time is zero if there was no count.
	blocks uint64
	at     time.Time
}

type point struct{ at, blocks, bytes uint64 }

// outdated reports whether the range should be counted again, now that its group has the given number of blocks.
func (s size) outdated(blocks uint64) bool {
	drift := max(blocks, s.blocks) - min(blocks, s.blocks)
	aged := drift > 0 && time.Since(s.at).Abs() > countLasts
	return s.at.IsZero() || drift*driftOneIn > blocks || aged
}

// encode returns varints: the range's id, the group's blocks and the Unix time, and then three for each point.
func (s size) encode(r *clusterv1.Range) (encoded []byte) {
	numbers := []uint64{r.GetRangeId(), s.blocks, uint64(s.at.Unix())}
	for _, p := range s.points {
		numbers = append(numbers, p.at, p.blocks, p.bytes)
	}
	for _, n := range numbers {
		encoded = binary.AppendUvarint(encoded, n)
	}
	return encoded
}

// decodeSize returns no count if the bytes are malformed, or belong to another range.
func decodeSize(r *clusterv1.Range, encoded []byte) size {
	var numbers []uint64
	for len(encoded) > 0 {
		n, length := binary.Uvarint(encoded)
		if length <= 0 {
			return size{}
		}
		numbers = append(numbers, n)
		encoded = encoded[length:]
	}
	if len(numbers) < 3 || numbers[0] != r.GetRangeId() {
		return size{}
	}
	s := size{blocks: numbers[1], at: time.Unix(int64(numbers[2]), 0)}
	for rest := numbers[3:]; len(rest) >= 3; rest = rest[3:] {
		s.points = append(s.points, point{rest[0], rest[1], rest[2]})
	}
	return s
}
