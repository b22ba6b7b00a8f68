package merge

import (
	"fmt"
	"testing"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// BenchmarkMerge measures merging the groups' responses to a large query. One operation is one block.
func BenchmarkMerge(b *testing.B) {
	for _, groups := range []int{1, 4, 16} {
		b.Run(fmt.Sprintf("groups=%d", groups), func(b *testing.B) {
			const blocks = 32_000
			encoded := make([]byte, 200)
			lists := make([]*nodev1.QueryBlocksResponse, groups)
			for g := range lists {
				lists[g] = &nodev1.QueryBlocksResponse{}
				for n := range blocks / groups {
					lists[g].Blocks = append(lists[g].Blocks,
						&nodev1.EncodedBlock{Shard: uint32(n * 16 * groups / blocks), Id: fmt.Sprintf("01JGJFGR48%010d%06d", n, g), Block: encoded})
				}
			}
			b.ReportAllocs()
			done := 0
			for b.Loop() {
				done++
				if done%blocks != 1 {
					continue
				}
				found := &Blocks{size: NewSize(1 << 30)}
				for _, list := range lists {
					if err := found.Add(list); err != nil {
						b.Fatal(err)
					}
				}
				if answer, err := found.Answer(); err != nil || len(answer) != blocks {
					b.Fatalf("%d blocks, %v", len(answer), err)
				}
			}
		})
	}
}
