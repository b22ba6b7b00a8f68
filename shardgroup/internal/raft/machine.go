package raft

import (
	"io"
	"sync/atomic"
	"time"

	dbsm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/statemachine"
)

// machine is the state machine as dragonboat drives it, and measured.
type machine struct {
	*statemachine.Machine
	groupID   uint64
	replicaID uint64
	raftDir   string
	metrics   *Metrics
	// Goes on from log time as it is here.
	clock *clock.Group
	// Told how much of the log was applied.
	applied func(entries, bytes int)
	updated *atomic.Uint64
	store   *writeOuts
	// See refusals.go.
	room      func() (free, kept uint64)
	recovered func(error) error
}

var _ dbsm.IOnDiskStateMachine = (*machine)(nil)

// Open tells log time before anything is proposed: the wall clock may be wrong.
func (r *machine) Open(stop <-chan struct{}) (uint64, error) {
	applied, err := r.Machine.Open(stop)
	if err != nil {
		return applied, err
	}
	return applied, r.tellTime()
}

func (r *machine) tellTime() error {
	at, err := r.LogTime()
	r.clock.Applied(at)
	return err
}

func (r *machine) Update(entries []dbsm.Entry) ([]dbsm.Entry, error) {
	bytes := 0
	for i := range entries {
		bytes += len(entries[i].Cmd)
	}
	start := time.Now()
	r.metrics.fsmEntries.Observe(float64(len(entries)))
	results, err := r.Machine.Update(entries)
	r.metrics.fsmApply.WithLabelValues(commandLabel(entries)).Observe(time.Since(start).Seconds())
	if err == nil && len(entries) > 0 {
		r.updated.Store(entries[len(entries)-1].Index)
		err = r.tellTime()
	}
	r.applied(len(entries), bytes)
	return results, err
}

// Sync makes durable what the log relies on; see writeOuts.
func (r *machine) Sync() error {
	applied, err := r.Machine.Open(nil)
	if err != nil {
		return err
	}
	return r.store.afterReceipt(r.groupID, r.replicaID, applied)
}

// RecoverFromSnapshot replaces the state, if it fits; what watches it is told.
func (r *machine) RecoverFromSnapshot(reader io.Reader, stop <-chan struct{}) error {
	size := newestSnapshot(r.raftDir, r.groupID, r.replicaID)
	err := r.Machine.RecoverFromSnapshot(&fitting{Reader: reader, room: r.room, size: size}, stop)
	if err == nil {
		err = r.tellTime()
	}
	r.applied(0, 0)
	return r.recovered(err)
}
