package statemachine

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

// A group that has used only data format 1 stores its header as the first release did, so that a downgrade stays possible.
func TestHeadersOfFormats(t *testing.T) {
	stored := func(h header) []byte {
		db := kvtest.DB(t, 1)
		var encoded []byte
		err := db.Update(func(tx *kv.Tx) error {
			if err := h.store(tx); err != nil {
				return err
			}
			encoded = bytes.Clone(tx.Bucket(headerBucket).Get(stateKey))
			got, err := loadHeader(tx)
			if got != h {
				t.Errorf("%+v became %+v", h, got)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}
	h := header{applied: 7, logTime: 8, leaderEpoch: 9, groupID: 2, blocks: 1, objectBytes: 3, leaderTerm: 4, lastToken: 5, jobs: 6, paused: true, leader: "node"}
	if first := stored(h); first[0] != headerFormat || len(first) != headerFixed+len(h.leader) {
		t.Errorf("a header of the first format is %x", first)
	}
	h.format = clusterv1.SecondFormat
	newer := stored(h)
	if newer[0] == headerFormat {
		t.Error("the first release would read a header of the second format")
	}
	for n := range newer[:headerFixed+8] {
		if _, err := decodeHeader(newer[:n]); !errors.Is(err, errHeader) {
			t.Errorf("%d bytes of a header: %v", n, err)
		}
	}
}

// The BeforeFormat callback runs before rows of a new format are written, so that a node can lock out older releases in time.
func TestFormatsAreEnteredBeforeTheyAreWritten(t *testing.T) {
	from := kvtest.DB(t, 1)
	if err := from.Update(func(tx *kv.Tx) error {
		return (&header{applied: 5, groupID: 2, format: clusterv1.SecondFormat}).store(tx)
	}); err != nil {
		t.Fatal(err)
	}
	var snapshot bytes.Buffer
	if err := from.View(func(tx *kv.Tx) error { _, err := tx.WriteTo(&snapshot); return err }); err != nil {
		t.Fatal(err)
	}
	db := kvtest.DB(t, 2)
	m := NewData(db, NewCache(1<<20))
	full := errors.New("no space")
	var entered []uint32
	fault := full
	m.BeforeFormat(func(format uint32) error {
		if applied, err := m.Open(nil); applied != 0 || err != nil {
			t.Errorf("the store is at %d, %v already", applied, err)
		}
		entered = append(entered, format)
		return fault
	})
	if err := m.RecoverFromSnapshot(bytes.NewReader(snapshot.Bytes()), nil); !errors.Is(err, full) {
		t.Errorf("got %v", err)
	}
	if applied, err := m.Open(nil); applied != 0 || err != nil {
		t.Errorf("the snapshot was taken although its format was refused: %d, %v", applied, err)
	}
	fault = nil
	if err := m.RecoverFromSnapshot(bytes.NewReader(snapshot.Bytes()), nil); err != nil {
		t.Fatal(err)
	}
	if want := []uint32{clusterv1.SecondFormat, clusterv1.SecondFormat}; !slices.Equal(entered, want) {
		t.Errorf("entered %v, want %v", entered, want)
	}
}
