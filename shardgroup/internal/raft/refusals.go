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

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// A replica that cannot take in the state that its group sent must not take the node down, as
// dragonboat would have it, and each start after that. It is given up for the moment:
//
//	does not fit while it is received    the replica goes on with what it has, behind the others
//	does not fit when it is restored     the replica stops; what was received stays, since its log
//	                                     begins there
//
// Reports tell of it as failed, so that another node takes its place if there is one. It is tried
// again when the disk has the space that was missing, and after pauses. For a damaged snapshot see failure.go.
type refusal struct {
	fault error
	// Free bytes of the disk with which it may fit.
	needs uint64
	until time.Time
	tries int
}

const (
	refusalPause    = 10 * time.Second // doubled with each attempt
	refusalPauseMax = 10 * time.Minute

	// How often the space is looked at, in bytes of a snapshot.
	roomStep = 16 << 20
	// So much of a snapshot tells what the rest of it takes.
	tableStep = 8 * roomStep
	// Before, this part of it: it is compressed.
	restoredPart = 2
)

// noRoomError means that a group's data does not fit on the node's disk.
type noRoomError struct {
	// Free bytes that it takes, as far as is known; those that there were, and those that must stay.
	needs, free, kept uint64
}

func (e *noRoomError) Error() string {
	return fmt.Sprintf("the group's data does not fit on the disk: it takes %d MB or more, %d MB are free, of which %d MB must stay free: free space, or enlarge the disk",
		(e.needs-e.kept)>>20, e.free>>20, e.kept>>20)
}

// refusals are the groups whose state was given up for the moment.
type refusals struct {
	// What the disk has free, and what of it must stay free.
	disk    Disk
	refused prometheus.Counter
	log     *zap.Logger

	mu     sync.RWMutex
	groups map[uint64]refusal
}

// refuse gives a group's state up for the moment.
func (r *refusals) refuse(groupID uint64, fault error) {
	given := refusal{fault: fault, needs: math.MaxUint64}
	if full := (*noRoomError)(nil); errors.As(fault, &full) {
		given.fault, given.needs = full, full.needs
	}
	r.mu.Lock()
	given.tries = r.groups[groupID].tries + 1
	given.until = time.Now().Add(min(refusalPause<<min(given.tries-1, 10), refusalPauseMax))
	r.groups[groupID] = given
	r.mu.Unlock()
	r.refused.Inc()
	r.log.Error("a replica cannot take in its group's data: the node goes on without it, and tries again",
		zap.Uint64("group", groupID), zap.Time("again_at", given.until), zap.Error(given.fault))
}

// taken ends a refusal.
func (r *refusals) taken(groupID uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.groups, groupID)
}

// givenUp says why a running replica does without its group's state; nil if it does not. One that is not sent
// it again once it may be has caught up by other means.
func (r *refusals) givenUp(groupID uint64) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	given := r.groups[groupID]
	if time.Since(given.until) > refusalPause {
		return nil
	}
	return given.fault
}

// shortDisk tells of a disk that is too small for a group as of one with little space: else the group would be
// given to the node again and again.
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

// waits says why it is too early to try again; nil if it is not.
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

// recovered is what became of a snapshot that a replica was to restore. Dragonboat ends the process
// over any error but one: that the replica was stopped. So it is.
func (h *Host) recovered(g *Replica, err error) error {
	if err == nil {
		h.refusals.taken(g.GroupID)
		return nil
	}
	if errors.Is(err, dbsm.ErrSnapshotStopped) {
		return err
	}
	h.refusals.refuse(g.GroupID, err)
	// Does not wait for the replica. The reconciler finds it stopped.
	if err := g.host.StopReplica(g.GroupID, g.ID); err != nil {
		h.log.Debug("the replica was stopped already", zap.Uint64("group", g.GroupID), zap.Error(err))
	}
	h.options.Listener.Changed()
	return dbsm.ErrSnapshotStopped
}

// fitting reads a snapshot that is restored, as long as what becomes of it will fit. What that takes
// is known from what it took so far.
type fitting struct {
	io.Reader
	room func() (free, kept uint64)
	size uint64 // of the snapshot, 0 if unknown
	// Read, and when the space is looked at next; free bytes when it began.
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
		// Not more than it is itself, whatever else grows on the disk.
		rest = uint64(float64(rest) * min(1, float64(took)/float64(f.read)))
	}
	if free >= kept && free-kept >= rest {
		return nil
	}
	return &noRoomError{needs: kept + took + rest, free: f.before, kept: kept}
}
