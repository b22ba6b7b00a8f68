package kv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

func dumpBucket(b *Bucket) (text string) {
	if b == nil {
		return "missing"
	}
	cursor := b.Cursor()
	for key, value := cursor.First(); key != nil; key, value = cursor.Next() {
		text += fmt.Sprintf("%q=%q ", key, value)
		if nested := b.Bucket(key); nested != nil {
			text += "(" + dumpBucket(nested) + ")"
		}
	}
	return text
}

// Equal stamps must mean equal contents, in snapshots of any age and after every kind of write.
func TestStampsAgainstContents(t *testing.T) {
	slowtest.Skip(t)
	top, names := []byte("top"), [][]byte{[]byte("a"), {0, 2}, {'a', 0, 2, 'b'}, []byte("d")}
	families := [][][]byte{{member("a", 0), member("\x00", 0)}, {member("a", 2)}, {member("a", 1<<40)}}
	names = append(names, slices.Concat(families...)...)
	errRollback := errors.New("rollback")
	db, random := testDB(t), rand.New(rand.NewPCG(1, 2))
	db.StampFamilies(Members{Bucket: []byte("other")}, Members{Bucket: top, Offset: 1})
	write := func(tx *Tx) error {
		parent, _ := tx.CreateBucketIfNotExists(top) // The names are valid, and a failed write would only leave the test with fewer changes.
		name, key := names[random.IntN(len(names))], fmt.Append(nil, random.IntN(3))
		b, _ := parent.CreateBucketIfNotExists(name)
		switch random.IntN(20) {
		case 0:
			return tx.DeleteBucket(top)
		case 1, 2:
			return parent.DeleteBucket(name)
		case 3:
			for i := range 200 { // A large bucket is deleted by one range deletion.
				_ = b.Put(fmt.Append(nil, "many", i), nil)
			}
		case 4:
			deep, _ := b.CreateBucketIfNotExists([]byte("deep"))
			return deep.Put(key, fmt.Append(nil, random.Int()))
		case 5, 6:
			return errors.Join(b.Put(key, []byte("never")), errRollback)
		case 7, 8, 9:
			return b.Delete(key)
		}
		return b.Put(key, fmt.Append(nil, random.Int()))
	}
	type seen struct {
		name  int
		stamp Stamp
	}
	contents, reused, familiesReused := map[seen]string{}, 0, 0
	var readers []*Tx
	defer func() {
		for _, tx := range readers {
			_ = tx.Rollback()
		}
	}()
	look := func() {
		for _, tx := range readers {
			for i, members := range families {
				at, text := seen{-1 - i, tx.FamilyStamp(binary.BigEndian.Uint64(members[0][1:]))}, ""
				for _, name := range members {
					text += dumpBucket(tx.BucketAt(top, name)) + ";"
				}
				if known, found := contents[at]; found && known != text {
					t.Fatalf("family %d has one stamp for %.80s and %.80s", i, known, text)
				} else if found && tx == readers[len(readers)-1] {
					familiesReused++
				}
				if at.stamp != (Stamp{}) {
					contents[at] = text
				}
			}
			for i, name := range names {
				at, text := seen{i, tx.Stamp(top, name)}, dumpBucket(tx.BucketAt(top, name))
				known, found := contents[at]
				if found && known != text {
					t.Fatalf("bucket %q has one stamp for %.80s and %.80s", name, known, text)
				}
				if found && tx == readers[len(readers)-1] {
					reused++
				}
				if at.stamp != (Stamp{}) {
					contents[at] = text
				}
			}
		}
	}
	begin := func() {
		tx, err := db.Begin(false)
		if err != nil {
			t.Fatal(err)
		}
		if readers = append(readers, tx); len(readers) > 3 {
			i := random.IntN(3)
			_ = readers[i].Rollback()
			readers = slices.Delete(readers, i, i+1)
		}
	}
	const rounds = 400
	for range rounds {
		err := db.Update(func(tx *Tx) error {
			defer begin() // This reader starts between the write and its commit.
			return write(tx)
		})
		if err != nil && !errors.Is(err, errRollback) {
			t.Fatal(err)
		}
		begin()
		look()
	}
	if reused < rounds || familiesReused < rounds/2 {
		t.Errorf("stamps of unchanged buckets were equal only %d times, and those of families %d times", reused, familiesReused)
	}
}

// A family has no stamp until its members are known, and a new one after a range deletion of their top-level bucket.
func TestFamilyStampsOfKeys(t *testing.T) {
	db, top := testDB(t), []byte("top")
	after := func(write func(*Tx) error) (stamp Stamp) {
		err := errors.Join(db.Update(write), db.View(func(tx *Tx) error { stamp = tx.FamilyStamp(7); return nil }))
		if err != nil {
			t.Fatal(err)
		}
		return stamp
	}
	put := func(family uint64) func(*Tx) error {
		return func(tx *Tx) error {
			b, err := tx.CreateBucketIfNotExists(top)
			for i := 0; i <= fewRows && err == nil; i++ {
				err = b.Put(fmt.Append(member("", family), i), nil)
			}
			return err
		}
	}
	unknown := after(put(7))
	db.StampFamilies(Members{Bucket: top})
	first, same, changed := after(put(8)), after(put(9)), after(put(7))
	deleted := after(func(tx *Tx) error { return tx.DeleteBucket(top) })
	if unknown != (Stamp{}) || first == unknown || same != first || changed == same || deleted == changed {
		t.Errorf("the stamps are %v", []Stamp{unknown, first, same, changed, deleted})
	}
}

func member(prefix string, family uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(prefix), family)
}
