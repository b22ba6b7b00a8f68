package moves_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// addSegment adds a segment with 500 new label sets to the first stream.
func (p *pair) addSegment(g *group) raftlogv1.Result_Status {
	p.source.serial++
	at := int64(1_790_000_000_000 + p.source.serial)
	block := &metastorev1.BlockMeta{
		FormatVersion: 1, Id: ulid.MustNew(uint64(at), nil).String(), Shard: 1, MinTime: at, MaxTime: at, Size: 1000,
		StringTable: []string{"", "anna", "service_name", "cart", "pod"},
		Datasets:    []*metastorev1.Dataset{{Tenant: 1, Name: 3, MinTime: at, MaxTime: at, Size: 1000}},
	}
	for pod := range 500 {
		block.Datasets[0].Labels = append(block.Datasets[0].Labels, 2, 2, 3, 4, int32(len(block.StringTable)))
		block.StringTable = append(block.StringTable, fmt.Sprint("pod-", at, "-", pod))
	}
	return g.apply(raftlogv1.Kind_KIND_ADD_BLOCK, g.of, block).GetStatus()
}

// The first add after a move of streams finds the dictionary in memory, although segments were added up to the fence.
func TestDictionariesArriveWithTheirStreams(t *testing.T) {
	p := newEmptyPair(t, clusterv1.Keyspace_KEYSPACE_STREAM)
	p.changing = raftlogv1.MoveStep_STEP_UNSPECIFIED
	p.options.ChunkBytes, p.options.CheckBytes, p.options.FollowEach = 200_000, 1<<20, time.Nanosecond
	for range 200 {
		p.addSegment(p.source)
	}
	steps := 0
	p.during(func(step *raftlogv1.MoveStep, _ func()) error {
		steps++
		if steps%3 == 0 || step.GetStep() == raftlogv1.MoveStep_STEP_FENCE {
			p.addSegment(p.source)
		}
		return nil
	})
	if outcome, err := p.copier().Run(t.Context()); err != nil || !outcome.Sealed {
		t.Fatal(outcome, err)
	}
	own := p.step(raftlogv1.MoveStep_STEP_OWN, 0)
	p.target.take(own)
	p.target.of = own.GetAfter()
	before, began := p.target.cache.Bytes(), time.Now()
	if status := p.addSegment(p.target); status != raftlogv1.Result_STATUS_OK {
		t.Fatal(status)
	}
	took, after := time.Since(began), p.target.cache.Bytes()
	t.Logf("%d label sets: the first add took %s, and grew the cache from %d to %d bytes", 500*p.source.serial, took, before, after)
	if before < after*8/10 {
		t.Error("the first add has loaded the dictionary")
	}
}
