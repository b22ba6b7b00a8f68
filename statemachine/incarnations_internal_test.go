package statemachine

import (
	"errors"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/statemachine/ranges"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

// Streams 0, 1024 and 2048 share a cache slot. The incarnation number of stream 7 is too large to fit into a slot.
func TestIncarnationsAreCached(t *testing.T) {
	stored := map[uint32]uint64{0: 2, 1024: 3, 2048: 4, 5: 6, 7: 1 << 40}
	err := kvtest.DB(t, 1).Update(func(tx *kv.Tx) error {
		w, err := outbox.NewWriter(tx)
		if err != nil {
			return err
		}
		for shard, incarnation := range stored {
			if err := w.Reincarnate(shard, "acme", incarnation); err != nil {
				return err
			}
		}
		if err := w.Flush(); err != nil {
			return err
		}
		cache := &incarnations{}
		for _, shard := range []uint32{0, 0, 1024, 1024, 0, 2048, 5, 7, 7} {
			if got, err := cache.of(outbox.NewView(tx), shard); got != stored[shard] || err != nil {
				t.Errorf("stream %d: got %d, %v, want %d", shard, got, err, stored[shard])
			}
		}
		if got, err := cache.of(outbox.View{}, 5); got != stored[5] || err != nil {
			t.Errorf("without the table: got %d, %v, want the cached %d", got, err, stored[5])
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A stream returns twice with a new incarnation, and nothing is read while it is away.
func TestStreamCachesEndWithTheirRanges(t *testing.T) {
	db := kvtest.DB(t, 1)
	known := newMemory(db, NewCache(0))
	for epoch := uint64(2); epoch <= 6; epoch += 2 {
		err := db.Update(func(tx *kv.Tx) error {
			w, err := outbox.NewWriter(tx)
			if err != nil {
				return err
			}
			row := &clusterv1.Range{RangeId: 1, Keyspace: ofStreams, Epoch: epoch}
			if err := errors.Join(w.Reincarnate(1, "acme", epoch), w.Flush(), ranges.Put(tx, row)); err != nil {
				return err
			}
			v, err := newView(tx, known)
			if err != nil {
				return err
			}
			if got, err := v.incarnations.of(v.outbox, 1); got != epoch || err != nil {
				t.Errorf("got incarnation %d, %v, want %d", got, err, epoch)
			}
			next, err := newView(tx, known)
			if err == nil && next.incarnations != v.incarnations {
				t.Error("two readers of the same ranges do not share a cache")
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
