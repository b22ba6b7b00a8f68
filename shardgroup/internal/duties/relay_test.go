package duties

import (
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/delivery"
)

// After a failure, a damaged block makes its batch invalid: so it goes alone, and holds up nobody.
func TestDamagedBlocksAreInvalid(t *testing.T) {
	transfers := []*raftlogv1.OutgoingTransfer{{Blocks: []*metastorev1.BlockMeta{metastorev1.EncodedBlock([]byte{0x12, 1, 'a'})}}}
	if err := readable(&raftlogv1.AcceptTransfers{Transfers: transfers}); err != nil {
		t.Errorf("a whole block: %v", err)
	}
	transfers[0].Blocks = append(transfers[0].Blocks, metastorev1.EncodedBlock([]byte{0x12, 9, 'a'}))
	_, err := (&tenure{ctx: t.Context()}).send(nil, &delivery.Batch{Transfers: transfers}, 1)
	if _, err = JudgeHandover(err); !errors.Is(err, delivery.ErrInvalid) {
		t.Errorf("a block that was cut off: %v", err)
	}
}

func TestPartsAreBounded(t *testing.T) {
	for _, test := range []struct {
		name               string
		pairs, each, bytes int
		want               []int
	}{
		{"many pairs", 2*partPairs + 1, 1, 10, []int{partPairs, partPairs, 1}},
		{"transfers of a pair count once", partPairs + 1, 3, 10, []int{3 * partPairs, 3}},
		{"many bytes", 1, 5, partBytes/2 - 100, []int{2, 2, 1}},
		{"larger ones go alone", 2, 1, partBytes + 1, []int{1, 1}},
	} {
		var left []*raftlogv1.OutgoingTransfer
		for n := range test.pairs * test.each {
			block := metastorev1.EncodedBlock(make([]byte, test.bytes))
			left = append(left, &raftlogv1.OutgoingTransfer{Tenant: strconv.Itoa(n / test.each), Blocks: []*metastorev1.BlockMeta{block}})
		}
		var got []int
		for len(left) > 0 && len(got) <= len(test.want) {
			part := firstPart(left)
			got, left = append(got, len(part)), left[len(part):]
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: parts of %v transfers, want %v", test.name, got, test.want)
		}
	}
}

// Batches are spread over time that would be rested anyway.
func TestStaggerCostsNoThroughput(t *testing.T) {
	batches := make([]*delivery.Batch, delivery.Defaults().Concurrency)
	if rest, stagger := pace(delivery.Plan{Batches: batches}); stagger == 0 || time.Duration(len(batches))*stagger > rest/2 {
		t.Errorf("%d batches are sent %s apart, in a rest of %s", len(batches), stagger, rest)
	}
	for _, plan := range []delivery.Plan{{Batches: batches, Crowded: true}, {Batches: batches, More: true}} {
		if rest, stagger := pace(plan); rest+stagger > 0 {
			t.Errorf("transfers wait for room, and yet there is a rest of %s, and %s between batches", rest, stagger)
		}
	}
}
