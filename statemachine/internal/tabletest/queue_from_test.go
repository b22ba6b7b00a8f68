package tabletest

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

// A list continues at any of its queues, also among those of the same age, and whether they are in head rows or not.
func TestListsContinueAtAnyQueue(t *testing.T) {
	const queues = 24
	db := kvtest.DB(t, 2)
	err := db.Update(func(tx *kv.Tx) error {
		table, err := queue.NewWriter(tx, nil)
		unindexed := heads.NewWriter(tx)
		for n := 0; n < queues && err == nil; n++ {
			key, at := queue.Key{Tenant: fmt.Sprint(n), Shard: uint32(n % 3), Level: 1}, int64(n/8)
			for i := range byte(heads.Full) {
				if n%2 == 0 {
					err = errors.Join(err, table.Push(key, ulid.ULID{i}, at))
					continue
				}
				head, err := unindexed.Open(heads.Pair{Tenant: key.Tenant, Shard: key.Shard})
				if err != nil {
					return err
				}
				head.Started = true
				head.Blocks = append(head.Blocks, heads.Block{ID: ulid.ULID{i}, At: at, Queued: true})
				head.Changed()
			}
		}
		return errors.Join(err, table.Flush(), unindexed.Flush())
	})
	if err != nil {
		t.Fatal(err)
	}
	list := func(start queue.Waiting, full bool) (all []queue.Waiting) {
		err := db.View(func(tx *kv.Tx) error {
			for waiting, err := range queue.NewView(tx).From(start, full) {
				if err != nil {
					return err
				}
				all = append(all, waiting)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	for _, full := range []bool{false, true} {
		all := list(queue.Waiting{Key: queue.Key{Level: 1}}, full)
		if len(all) != queues {
			t.Fatalf("%d of %d queues are listed", len(all), queues)
		}
		for i, start := range all {
			if got := list(start, full); !slices.Equal(got, all[i:]) {
				t.Errorf("from %v: got %v, want %v", start, got, all[i:])
			}
		}
	}
}
