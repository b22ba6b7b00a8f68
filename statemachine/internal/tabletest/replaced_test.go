package tabletest

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/storage/kv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Jobs complete in any order, and their ids interleave. Each replaced id must be remembered for a day, no other id may be
// reported as replaced, and the table must end up empty.
func TestReplacedAgainstModel(t *testing.T) {
	engine, err := kv.OpenEngine("store", kv.EngineOptions{FS: vfs.NewMem()})
	must(t, err)
	defer engine.Close()
	db, err := engine.DB(1)
	must(t, err)
	type block struct {
		owner replaced.Owner
		id    ulid.ULID
	}
	random, known, now := rand.New(rand.NewPCG(1, 2)), replaced.NewKnown(), int64(0)
	owners := []replaced.Owner{{Shard: 1}, {Shard: 2}, {Tenant: "a", Shard: 1}}
	draw := func(step int) (id ulid.ULID) {
		must(t, id.SetTime(uint64(step*10+random.IntN(300))))
		return id
	}
	replacedAt := map[block]int64{}
	for step := range 150 {
		now += random.Int64N(int64(time.Hour))
		if step%7 == 0 {
			known = replaced.NewKnown()
		}
		must(t, db.Update(func(tx *kv.Tx) error {
			w, owner := replaced.NewWriter(tx, known), owners[random.IntN(len(owners))]
			ids := make([]ulid.ULID, 1+random.IntN(100))
			for i := range ids {
				ids[i] = draw(step)
				replacedAt[block{owner, ids[i]}] = now
			}
			if owner.Tenant != "" {
				must(t, w.NoteAdd(owner, now))
			}
			must(t, w.Remember(owner, ids, now))
			must(t, w.Expire(now, 16))
			for range 20 {
				asked := block{owners[random.IntN(len(owners))], draw(max(0, step-random.IntN(60)))}
				has, err := w.Has(asked.owner, asked.id)
				at, ever := replacedAt[asked]
				if err != nil || has && !ever || !has && ever && now-at <= int64(replaced.Kept) {
					t.Fatalf("step %d: %v is remembered: %v (%v); it was replaced: %v, %v ago", step, asked, has, err, ever, time.Duration(now-at))
				}
			}
			return nil
		}))
	}
	must(t, db.Update(func(tx *kv.Tx) error {
		count := func() (rows int) {
			for range replaced.All(tx) {
				rows++
			}
			return rows
		}
		replaced.Check(tx, func(err error) { t.Error(err) })
		w, before := replaced.NewWriter(tx, known), count()
		now += int64(replaced.Kept) + 1
		must(t, w.Expire(now, 3))
		if count() != before-3 {
			t.Errorf("%d of %d rows expired, want 3", before-count(), before)
		}
		must(t, w.Expire(now, before))
		if count() != 0 {
			t.Errorf("%d rows did not expire", count())
		}
		return nil
	}))
}
