package raft

import (
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	dbsm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/retry"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// refusal records that a replica could not accept a snapshot. Dragonboat would crash the node in that case, and again at each
// restart. Instead the snapshot is refused for a while:
//
//	no room while receiving   the replica keeps running with its old state, and lags
//	no room while restoring   the replica stops; the snapshot file stays, because the log starts at it
//
// The replica is reported as failed, so that another node can take its place. The snapshot is retried after a pause, or as soon
// as the disk has enough space. For a damaged snapshot see failure.go.
type refusal struct {
	fault error
	// needs is the free disk space, in bytes, at which the snapshot may fit.
	needs uint64
	until time.Time
	tries int
}

const (
	refusalPause    = 10 * time.Second // doubled with each attempt
	refusalPauseMax = 10 * time.Minute

	// roomStep is the number of snapshot bytes between two checks of the free space.
	roomStep = 16 << 20
	// Once tableStep bytes of a snapshot are restored, the disk space that they take is used to estimate the space for the rest.
	tableStep = 8 * roomStep
	// Before a snapshot is restored, the restored data is assumed to take 1/restoredPart of the snapshot's size, because the store
	// compresses it.
	restoredPart = 2
)

// noRoomError means that a group's data does not fit on the node's disk.
type noRoomError struct {
	// These are bytes of free disk space: the estimated amount required, the amount available, and the amount that must stay free.
	needs, free, kept uint64
}

func (e *noRoomError) Error() string {
	return fmt.Sprintf("the group's data does not fit on the disk: the data needs at least %d MB, but %d MB are free, of which %d MB must stay free: "+
		"free up space, or enlarge the disk",
		(e.needs-e.kept)>>20, e.free>>20, e.kept>>20)
}

// refusals tracks the groups whose snapshots are currently refused.
type refusals struct {
	disk    Disk
	refused prometheus.Counter
	log     *zap.Logger

	mu     sync.RWMutex
	groups map[uint64]refusal
}

// refuse records that a group's snapshot was refused, and when to retry.
func (r *refusals) refuse(groupID uint64, fault error) {
	given := refusal{fault: fault, needs: math.MaxUint64}
	if full, ok := errors.AsType[*noRoomError](fault); ok {
		given.fault, given.needs = full, full.needs
	}
	r.mu.Lock()
	given.tries = r.groups[groupID].tries + 1
	given.until = time.Now().Add(retry.Doubled(refusalPause, refusalPauseMax, given.tries-1))
	r.groups[groupID] = given
	r.mu.Unlock()
	r.refused.Inc()
	r.log.Error("a replica cannot load its group's snapshot; the node keeps running and will retry",
		zap.Uint64("group", groupID), zap.Time("again_at", given.until), zap.Error(given.fault))
}

// taken clears a group's refusal after a snapshot was accepted.
func (r *refusals) taken(groupID uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.groups, groupID)
}

// givenUp returns the error with which the group recently refused a snapshot, or nil. A refusal expires if no new snapshot arrives
// soon after the retry delay has ended, because the replica must then have caught up in another way.
func (r *refusals) givenUp(groupID uint64) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	given := r.groups[groupID]
	if time.Since(given.until) > refusalPause {
		return nil
	}
	return given.fault
}

// shortDisk reports the disk as low if a group's snapshot did not fit. Otherwise the controller would assign the group to this
// node again and again.
func (r *refusals) shortDisk(report *nodev1.DiskReport) *nodev1.DiskReport {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, given := range r.groups {
		short := (*noRoomError)(nil)
		if report.GetLevel() == nodev1.DiskReport_LEVEL_NORMAL && time.Since(given.until) <= refusalPause && errors.As(given.fault, &short) {
			report.Level = nodev1.DiskReport_LEVEL_LOW
		}
	}
	return report
}

// waits returns the refusal's error if it is too early to retry the group's snapshot, and otherwise nil.
func (r *refusals) waits(groupID uint64) error {
	r.mu.RLock()
	given, some := r.groups[groupID]
	r.mu.RUnlock()
	if !some || time.Now().After(given.until) {
		return nil
	}
	if free, _ := r.disk.Room(); given.needs < math.MaxUint64 && free >= given.needs {
		return nil
	}
	return given.fault
}

// recovered handles the result of restoring a snapshot. Dragonboat panics on every error except ErrSnapshotStopped, so after a
// failure the replica is stopped and that error is returned.
func (h *Host) recovered(g *Replica, err error) error {
	if err == nil {
		h.refusals.taken(g.GroupID)
		h.log.Info("a replica has installed a snapshot", zap.Uint64("group", g.GroupID), zap.Uint64("replica", g.ID))
		return nil
	}
	if errors.Is(err, dbsm.ErrSnapshotStopped) {
		return err
	}
	h.refusals.refuse(g.GroupID, err)
	// StopReplica does not block. The reconciler later finds the replica stopped.
	if err := g.host.StopReplica(g.GroupID, g.ID); err != nil {
		h.log.Debug("the replica was stopped already", zap.Uint64("group", g.GroupID), zap.Error(err))
	}
	h.options.Listener.Changed()
	return dbsm.ErrSnapshotStopped
}

// fitting reads a snapshot during its restore, and fails as soon as the restored data is not going to fit on the disk. It
// estimates the space for the rest from the space used so far.
type fitting struct {
	io.Reader
	room func() (free, kept uint64)
	size uint64 // size of the snapshot; 0 if unknown
	// The bytes read so far, the byte count at which free space is checked next, and the free space at the start of the restore.
	read, next, before uint64
}

func (f *fitting) Read(p []byte) (int, error) {
	if f.read >= f.next {
		if err := f.check(); err != nil {
			return 0, err
		}
		f.next = f.read + roomStep
	}
	count, err := f.Reader.Read(p)
	f.read += uint64(count)
	return count, err
}

func (f *fitting) check() error {
	free, kept := f.room()
	f.before = max(f.before, free)
	took, rest := f.before-free, f.size-min(f.size, f.read)
	if f.read < tableStep {
		rest = min(rest, roomStep)
	} else {
		// Cap the estimate at the size of the rest of the snapshot, because other files may account for some of the disk space used so far.
		rest = uint64(float64(rest) * min(1, float64(took)/float64(f.read)))
	}
	if free >= kept && free-kept >= rest {
		return nil
	}
	return &noRoomError{needs: kept + took + rest, free: f.before, kept: kept}
}
