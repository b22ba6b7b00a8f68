package kv

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
)

// sameAsGet compares the two ways to read a key.
func sameAsGet(b *Bucket, key []byte) error {
	if b == nil {
		return nil
	}
	if hot, cold := b.GetHot(key), b.Get(key); !bytes.Equal(hot, cold) || (hot == nil) != (cold == nil) {
		return fmt.Errorf("%s: GetHot has %.20q (nil: %v), Get %.20q (nil: %v)", key, hot, hot == nil, cold, cold == nil)
	}
	return nil
}

// GetHot is Get: in writers, and in readers of any age, also those that began beside a writer; whatever was set,
// deleted, dropped, moved, rolled back or restored.
func TestHotRowsAreThoseOfTheTransaction(t *testing.T) {
	db := testDB(t)
	random := rand.New(rand.NewPCG(11, 12))
	name := func() []byte { return fmt.Append(nil, "b", random.IntN(2)) }
	key := func() []byte { return fmt.Append(nil, "k", random.IntN(6)) }
	var readers []*Tx
	defer func() {
		for _, tx := range readers {
			must(t, tx.Rollback())
		}
	}()
	begin := func() {
		tx, err := db.Begin(false)
		must(t, err)
		if readers = append(readers, tx); len(readers) > 4 {
			must(t, readers[0].Rollback())
			readers = readers[1:]
		}
	}
	read := func(all ...*Tx) {
		for _, tx := range all {
			must(t, sameAsGet(tx.Bucket(name()), key()))
		}
	}
	change := func(tx *Tx) error {
		at := name()
		b, err := tx.CreateBucketIfNotExists(at)
		must(t, err)
		switch n := random.IntN(40); {
		case n == 0:
			return tx.DeleteBucket(at)
		case n == 1: // so that it goes by a range
			for i := range 2 * fewRows {
				must(t, b.Put(fmt.Append(nil, "more", i), nil))
			}
			return tx.DeleteBucket(at)
		case n == 2:
			other, err := tx.CreateBucketIfNotExists([]byte("other"))
			must(t, err)
			if other.Bucket(at) == nil {
				return tx.MoveBucket(at, nil, other)
			}
			must(t, tx.DeleteBucket(at))
			return tx.MoveBucket(at, other, nil)
		case n < 12:
			return b.Delete(key())
		}
		return b.Put(key(), bytes.Repeat([]byte{byte(random.Uint32())}, []int{0, 1, 20, 20, maxHotRowBytes}[random.IntN(5)]))
	}
	var saved []byte
	regret := errors.New("rolled back")
	for round := range 3000 {
		err := db.Update(func(tx *Tx) error {
			for range random.IntN(5) {
				must(t, change(tx))
				if random.IntN(6) == 0 {
					begin()
				}
				read(tx)
				read(readers...)
			}
			if random.IntN(20) == 0 {
				return regret
			}
			return nil
		})
		if err != regret {
			must(t, err)
		}
		switch round % 200 {
		case 100:
			var stream bytes.Buffer
			must(t, db.View(func(tx *Tx) error { _, err := tx.WriteTo(&stream); return err }))
			saved = stream.Bytes()
		case 199:
			must(t, db.Restore(bytes.NewReader(saved)))
		}
		begin()
		for range 4 {
			read(readers...)
		}
	}
}

func TestHotRowsBesideAWriter(t *testing.T) {
	db := testDB(t)
	name, key := []byte("b"), func(n int) []byte { return fmt.Append(nil, "k", n%3) }
	done := make(chan struct{})
	var readers sync.WaitGroup
	defer readers.Wait()
	defer close(done)
	for range 3 {
		readers.Go(func() {
			for n := 0; ; n++ {
				select {
				case <-done:
					return
				default:
				}
				if err := db.View(func(tx *Tx) error { return sameAsGet(tx.Bucket(name), key(n)) }); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for n := range 5000 {
		must(t, db.Update(func(tx *Tx) error {
			b, err := tx.CreateBucketIfNotExists(name)
			if err != nil {
				return err
			}
			if n%7 == 0 { // too large to be kept: readers bring the row back
				return b.Put(key(n), make([]byte, maxHotRowBytes))
			}
			return b.Put(key(n), fmt.Append(nil, n))
		}))
	}
}

// A row is remembered with what is written to it, and all of them stay within their bound.
func TestHotRowsAreKeptAndBounded(t *testing.T) {
	db := testDB(t)
	hot, value := &db.ns.hot, make([]byte, 1000)
	for n := range 3 * maxHotBytes / len(value) {
		var row []byte
		must(t, db.Update(func(tx *Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("b"))
			must(t, err)
			key := fmt.Append(nil, n)
			row = bytes.Clone(b.child(key, endKey))
			b.GetHot(key)
			return b.Put(key, value)
		}))
		if got, known := hot.get(row, hot.readerTurn()); !known || len(got) != len(value) {
			t.Fatalf("row %d has %d bytes, known: %v", n, len(got), known)
		}
		sum := 0
		for key, row := range hot.rows {
			sum += hotCost(len(key), len(row.value))
		}
		if sum != hot.bytes || sum > maxHotBytes {
			t.Fatalf("%d bytes, counted as %d, at most %d", sum, hot.bytes, maxHotBytes)
		}
	}
}

// A reader that begins during a restore may see its rows already.
func TestNoHotRowsWhileAllAreReplaced(t *testing.T) {
	var hot hotRows
	key := []byte("key")
	hot.keep(key, []byte("old"), hot.readerTurn())
	must(t, hot.replace(func() error {
		hot.keep(key, []byte("old"), hot.readerTurn())
		if value, known := hot.get(key, hot.readerTurn()); known {
			t.Errorf("%q is believed", value)
		}
		return nil
	}))
}
