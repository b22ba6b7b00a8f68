package statemachine

import (
	"bytes"
	"errors"
	"testing"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/storage/kv"
)

// A transfer's blocks are loaded from the index. If one is missing, the transfer is broken, and is never sent in part.
func TestLoadingIndexedTransfers(t *testing.T) {
	withTransfers(t, func(tx *kv.Tx) error {
		stored, _ := waitingBlock(3)
		missing, _ := waitingBlock(9)
		for id, want := range map[string]error{stored.String(): nil, missing.String(): outbox.ErrBroken, "no id": outbox.ErrBroken} {
			e := outbox.Entry{Position: outbox.Position{Stream: 1, Number: 3, Tenant: "acme"}, Transfer: &raftlogv1.Transfer{Blocks: []string{id}}}
			blocks, err := outbox.NewView(tx).Blocks(t.Context(), index.NewReader(tx, NewCache(0).Group()), e)
			if !errors.Is(err, want) || err == nil && !bytes.Contains(blocks[0], []byte(id)) {
				t.Errorf("block %s: got %q and error %v, want error %v", id, blocks, err, want)
			}
		}
		return nil
	})
}
