package duties

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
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
	_, err := (&tenure{ctx: t.Context()}).send(nil, &delivery.Batch{Transfers: transfers}, 1, false)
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

func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := newTurns(2, turnMax)
		waited := func(ctx context.Context, late bool) (time.Duration, func()) {
			began := time.Now()
			end := turns.take(ctx, late)
			return time.Since(began), end
		}
		want := func(what string, got, want time.Duration) {
			t.Helper()
			if got != want {
				t.Errorf("%s waited for %s, want %s", what, got, want)
			}
		}
		_, endSick := waited(t.Context(), false)
		time.Sleep(turnMax / 4)
		took, end := waited(t.Context(), false)
		want("the second", took, 0)
		time.AfterFunc(turnMax/4, end)
		took, _ = waited(t.Context(), false)
		want("who follows one that ends", took, turnMax/4)
		took, _ = waited(t.Context(), true)
		want("a late one", took, 0)
		took, _ = waited(t.Context(), false)
		want("who follows one that does not end", took, turnMax/2)
		endSick() // it has no turn any more, and must not end another's
		ctx, cancel := context.WithTimeout(t.Context(), turnMax/4)
		defer cancel()
		took, _ = waited(ctx, false)
		want("who gives up", took, turnMax/4)
	})
}

func TestOldTransfersAreOverdue(t *testing.T) {
	now := time.Unix(1000, 0)
	batches := []*delivery.Batch{{MadeAt: []int64{now.UnixNano()}}, {MadeAt: []int64{now.UnixNano(), now.Add(-overdueAfter).UnixNano()}}}
	if overdue(nil, now) || overdue(batches, now) || !overdue(batches, now.Add(1)) {
		t.Errorf("transfers are not overdue just when one is older than %s", overdueAfter)
	}
}
