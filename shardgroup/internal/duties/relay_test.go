package duties

import (
	"errors"
	"testing"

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
