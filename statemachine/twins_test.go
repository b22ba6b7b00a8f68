package statemachine_test

import (
	"bytes"
	"fmt"
	"io"
	"reflect"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"google.golang.org/protobuf/proto"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// twins pairs a machine with a second one that caches nothing between transactions. Both get the same entries and queries. Their
// responses must be identical byte for byte, and so must their final stores.
type twins struct {
	*statemachine.Machine
	// applied is the index of the last entry that the caching machine has applied.
	applied   uint64
	forgetful *forgetful
}

// forgetful is the machine without caches. It keeps its state when the other machine crashes.
type forgetful struct {
	*statemachine.Machine
	t       *testing.T
	engine  *kv.Engine
	applied uint64
}

func newForgetful(t *testing.T, make machineMaker) *forgetful {
	t.Helper()
	// This machine reads its rows again and again. A small memtable leaves it few old versions to step over.
	engine, err := kv.OpenEngine("store", kv.EngineOptions{FS: vfs.NewMem(), MemTableBytes: 128 << 10})
	if err != nil {
		t.Fatal(err)
	}
	db, err := engine.DB(group)
	if err != nil {
		t.Fatal(err)
	}
	f := &forgetful{Machine: make(db, statemachine.NewCache(1<<20)), t: t, engine: engine}
	f.NoMemory()
	return f
}

func (f *forgetful) close() {
	f.t.Helper()
	if err := f.Machine.Close(); err != nil {
		f.t.Error(err)
	}
	if err := f.engine.Close(); err != nil {
		f.t.Error(err)
	}
}

func (m *twins) Open(stop <-chan struct{}) (uint64, error) {
	var err error
	m.applied, err = m.Machine.Open(stop)
	return m.applied, err
}

func (m *twins) Update(entries []sm.Entry) ([]sm.Entry, error) {
	again := slices.Clone(entries)
	applied, err := m.Machine.Update(entries)
	if err == nil && len(entries) > 0 {
		m.applied = entries[len(entries)-1].Index
		// Skip entries that are replayed after a crash, because the machine without caches has already applied them.
		again = slices.DeleteFunc(again, func(e sm.Entry) bool { return e.Index <= m.forgetful.applied })
	}
	if len(again) == 0 && len(entries) > 0 {
		return applied, err
	}
	others, otherErr := m.forgetful.Update(again)
	m.sameErrors("update", err, otherErr)
	if err != nil || otherErr != nil {
		return applied, err
	}
	m.forgetful.applied = m.applied
	for i, other := range others {
		if one := applied[len(applied)-len(others)+i]; !bytes.Equal(one.Result.Data, other.Result.Data) {
			m.forgetful.t.Errorf("entry %d: the result depends on what is remembered", one.Index)
		}
	}
	return applied, nil
}

func (m *twins) RecoverFromSnapshot(r io.Reader, stop <-chan struct{}) error {
	snapshot, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	err = m.Machine.RecoverFromSnapshot(bytes.NewReader(snapshot), stop)
	m.sameErrors("recover", err, m.forgetful.RecoverFromSnapshot(bytes.NewReader(snapshot), stop))
	if err != nil {
		return err
	}
	_, err = m.Open(nil)
	m.forgetful.applied = m.applied
	return err
}

// Lookup runs a query on both machines and compares the responses, unless one machine is behind.
func (m *twins) Lookup(query any) (any, error) {
	answer, err := m.Machine.Lookup(query)
	if _, once := query.(statemachine.Inspect); once || m.applied != m.forgetful.applied {
		return answer, err
	}
	other, otherErr := m.forgetful.Lookup(query)
	m.sameErrors(fmt.Sprintf("%T", query), err, otherErr)
	if err == nil && otherErr == nil && !sameAnswers(answer, other) {
		m.forgetful.t.Errorf("%T: the answer depends on what is remembered:\n%v\n%v", query, answer, other)
	}
	return answer, err
}

func (m *twins) sameErrors(what string, one, other error) {
	m.forgetful.t.Helper()
	if fmt.Sprint(one) != fmt.Sprint(other) {
		m.forgetful.t.Errorf("%s: the error depends on what is remembered: %v, or %v", what, one, other)
	}
}

func sameAnswers(one, other any) bool {
	a, isMessage := withoutWork(one).(proto.Message)
	if !isMessage {
		return reflect.DeepEqual(one, other)
	}
	deterministic := proto.MarshalOptions{Deterministic: true}
	x, err := deterministic.Marshal(a)
	y, otherErr := deterministic.Marshal(withoutWork(other).(proto.Message))
	return err == nil && otherErr == nil && bytes.Equal(x, y)
}

// withoutWork removes the query cost from a response, because the cost depends on the caches.
func withoutWork(answer any) any {
	clear := func(cost *nodev1.QueryCost) {
		if cost != nil {
			cost.BlocksTested, cost.BytesLoaded = 0, 0
			cost.Shards, cost.ShardsSkipped, cost.BlocksDecoded = 0, 0, 0 // an outline rules out shards and blocks
		}
	}
	switch answer := answer.(type) {
	case *nodev1.QueryBlocksResponse:
		answer = proto.CloneOf(answer)
		clear(answer.Cost)
		return answer
	case *nodev1.QueryLabelsResponse:
		answer = proto.CloneOf(answer)
		clear(answer.Cost)
		return answer
	}
	return answer
}

// sameStores checks that both machines hold the same rows.
func (m *twins) sameStores() {
	m.forgetful.t.Helper()
	if m.applied != m.forgetful.applied {
		return // the test ended before it replayed the entries that a crash lost
	}
	one, err := m.Machine.Lookup(statemachine.ReadHash{})
	other, otherErr := m.forgetful.Lookup(statemachine.ReadHash{})
	if err != nil || otherErr != nil || one != other {
		m.forgetful.t.Errorf("what is stored depends on what is remembered (%v, %v)", err, otherErr)
	}
}
