package statemachine

import (
	"maps"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// A panic in the middle of an entry changes neither the store nor the caches. Nor does Culprit's search for the failing command.
func TestCulprit(t *testing.T) {
	m, _ := withPacked(t, 0)
	cache := NewCache(1 << 20)
	m.memory.index = cache.Group()
	const bad = 6
	m.handlers = maps.Clone(m.handlers)
	adding := m.handlers[raftlogv1.Kind_KIND_ADD_BLOCK]
	adding.handle = func(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
		result, err := addBlock(u, command)
		if command.GetRequestId()[0] == bad {
			panic("a bug")
		}
		return result, err
	}
	m.handlers[raftlogv1.Kind_KIND_ADD_BLOCK] = adding
	adds := func(count byte) sm.Entry {
		entry := &raftlogv1.Entry{}
		for serial := range count {
			payload, err := (&metastorev1.BlockMeta{Id: ulid.ULID{0, 1, 15: serial}.String(), StringTable: []string{""}}).MarshalVT()
			if err != nil {
				t.Fatal(err)
			}
			entry.Commands = append(entry.Commands, &raftlogv1.Command{
				Kind: raftlogv1.Kind_KIND_ADD_BLOCK, RequestId: []byte{serial}, Payload: payload, Range: allStreams,
			})
		}
		encoded, err := entry.MarshalVT()
		if err != nil {
			t.Fatal(err)
		}
		return sm.Entry{Index: 2, Cmd: encoded}
	}
	wantState := func(when string, applied, blocks uint64) {
		t.Helper()
		answer, err := m.Lookup(ReadStatus{})
		if status, _ := answer.(Status); err != nil || status.Applied != applied || status.Blocks != blocks {
			t.Errorf("%s: %+v, %v", when, answer, err)
		}
		if blocks == 0 && cache.Bytes() > 0 {
			t.Errorf("%s: the cache has %d bytes", when, cache.Bytes())
		}
	}
	func() {
		defer func() { _ = recover() }()
		_, err := m.Update([]sm.Entry{adds(10)})
		t.Errorf("no panic: %v", err)
	}()
	wantState("after the panic", 1, 0)
	if culprit := m.Culprit(adds(10)); culprit == nil || culprit.GetRequestId()[0] != bad {
		t.Errorf("the culprit is %v", culprit)
	}
	if culprit := m.Culprit(adds(bad)); culprit != nil {
		t.Errorf("a good entry has the culprit %v", culprit)
	}
	wantState("after the search", 1, 0)
	if _, err := m.Update([]sm.Entry{adds(bad)}); err != nil {
		t.Fatal(err)
	}
	wantState("after a good entry", 2, bad)
}
