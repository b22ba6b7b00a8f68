package scenario_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/scenario"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// shardCounter is the connection of one caller. It accepts all adds, and counts them by shard.
type shardCounter struct {
	grpc.ClientConnInterface
	adds map[uint32]uint64
}

func (c shardCounter) Invoke(_ context.Context, _ string, request, _ any, _ ...grpc.CallOption) error {
	c.adds[request.(*metastorev1.AddBlockRequest).GetBlock().GetShard()]++
	return nil
}

func TestBoundCallersKeepToTheirShards(t *testing.T) {
	const shards, blocks = 4, 300
	g, err := generate.New(generate.Settings{Seed: 3, Blocks: blocks, Days: 1, Shards: shards}.WithDefaults(time.Unix(1<<31, 0)))
	if err != nil {
		t.Fatal(err)
	}
	for _, callers := range []int{1, 3, 4, 9} {
		var conns []grpc.ClientConnInterface
		for range callers {
			conns = append(conns, shardCounter{adds: map[uint32]uint64{}})
		}
		session, err := scenario.New(g, conns, time.Second, 0)
		if err != nil {
			t.Fatal(err)
		}
		session.BindCallers()
		m, err := session.Load(t.Context(), blocks, calls(callers, 0))
		if s := summary(t, m, err); s.Answered != blocks || s.Failed != 0 || session.Added() != blocks {
			t.Errorf("%d callers: %d adds succeeded and %d failed, and %d blocks are stored", callers, s.Answered, s.Failed, session.Added())
		}
		lanes := min(callers, shards)
		for caller, conn := range conns {
			for shard := range conn.(shardCounter).adds {
				if int(shard-1)%lanes != caller%lanes {
					t.Errorf("caller %d of %d added to shard %d", caller, callers, shard)
				}
			}
		}
	}
}
