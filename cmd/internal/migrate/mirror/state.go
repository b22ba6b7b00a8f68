package mirror

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// stateName is the object in which a mirror keeps what it must know after a restart.
	stateName = "skerry-mirror.json"
	// ownerName is the owner record that Skerry's nodes obey.
	ownerName = "skerry-owner.json"
	// maxStateBytes is large enough for the ids of about two million segments.
	maxStateBytes = 64 << 20

	// renewal is the time between two writes of the state by a running mirror.
	renewal = 2 * time.Second
	// leaseWatch is how long a new mirror watches the state object to see whether another mirror still writes it. This avoids
	// comparing the clocks of two machines.
	leaseWatch = 4 * renewal
)

// ownerRecord is the part of the owner record that a mirror reads and writes.
type ownerRecord struct {
	ClusterID string    `json:"cluster_id"`
	Since     time.Time `json:"since"`
	Reason    string    `json:"reason,omitempty"`
	Mirror    bool      `json:"mirror,omitempty"`
}

// stateRecord is the content of the state object.
type stateRecord struct {
	// ID identifies the mirror. The owner record holds this id while the mirror is active.
	ID string `json:"id"`
	// Cluster is the id of the Skerry cluster.
	Cluster  string `json:"cluster"`
	ToSkerry bool   `json:"to_skerry"`
	// Holder identifies the process that runs the mirror, and is empty after a clean stop. Writes is a counter that keeps
	// increasing while that process runs.
	Holder    string `json:"holder,omitempty"`
	Finishing bool   `json:"finishing,omitempty"`
	Writes    uint64 `json:"writes"`
	// CommitIndex is the highest Raft index that Pyroscope's metastore has reported.
	CommitIndex uint64 `json:"commit_index"`
	// Verified is a time that "skerry mirror finish" records once the target has all blocks of the source. The source has not
	// compacted any segment that was created after this time.
	Verified time.Time `json:"verified,omitzero"`
	// Finished is set when a switch back to Pyroscope's metastore is complete.
	Finished bool     `json:"finished,omitempty"`
	Progress Progress `json:"progress"`
	// Segments lists the segments that were seen in the source and may be in the target. The mirror never removes any other
	// segment from the target. The field comes last, so that ReadProgress need not read it.
	Segments []string `json:"segments,omitempty"`
}

// readJSON reads an object into a record. It returns the object's content, or nil if there is no such object.
func readJSON[T ownerRecord | stateRecord](ctx context.Context, bucket objects.Bucket, name string, record *T) ([]byte, error) {
	content, err := bucket.Get(ctx, name, maxStateBytes)
	if errors.Is(err, objects.ErrNotFound) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(content, record)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s in %s: %w", name, bucket, err)
	}
	return content, nil
}

func writeJSON[T ownerRecord | stateRecord](ctx context.Context, bucket objects.Bucket, name string, record *T) error {
	content, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if len(content) > maxStateBytes {
		return fatalf("the source has too many segments that wait for compaction, so %s would exceed %d MiB: "+
			"let the source's compaction-workers catch up",
			name, maxStateBytes>>20)
	}
	if err := bucket.Put(ctx, name, append(content, '\n')); err != nil {
		return fmt.Errorf("write %s in %s: %w", name, bucket, err)
	}
	return nil
}

// state is a mirror's copy of the state object. It is safe for concurrent use.
type state struct {
	bucket   objects.Bucket
	progress func() Progress

	mu       sync.Mutex
	record   stateRecord
	segments map[string]bool
	// unsaved is set while the segments map has ids that may not have been written to the state object yet.
	unsaved bool
	saved   time.Time
}

// newState makes this process the holder of a record. Nothing is written yet.
func (m *Mirror) newState(record stateRecord, finishing bool) *state {
	s := &state{bucket: m.options.Bucket, progress: m.progress, record: record, segments: map[string]bool{}}
	s.record.Holder, s.record.Finishing, s.record.Segments = rand.Text(), finishing, nil
	for _, id := range record.Segments {
		s.segments[id] = true
	}
	return s
}

// write stores the state without checking who holds the lease. The caller holds the lock, or is the only user.
func (s *state) write(ctx context.Context) error {
	s.record.Writes++
	record := s.record
	record.Progress, record.Segments = s.progress(), slices.Sorted(maps.Keys(s.segments))
	if err := writeJSON(ctx, s.bucket, stateName, &record); err != nil {
		return err
	}
	s.unsaved, s.saved = false, time.Now()
	return nil
}

// checkHeld fails if this process may no longer mirror. The caller holds the lock.
func (s *state) checkHeld(ctx context.Context) error {
	var found stateRecord
	if _, err := readJSON(ctx, s.bucket, stateName, &found); err != nil {
		return err
	}
	var owner ownerRecord
	if _, err := readJSON(ctx, s.bucket, ownerName, &owner); err != nil {
		return err
	}
	switch {
	case owner.ClusterID != s.record.ID:
		return fatalf("%s no longer names this mirror as the bucket's owner: the file was deleted, or a cluster has taken over the bucket", ownerName)
	case found.ID == "" || found.Holder == s.record.Holder:
	case found.Finishing && !s.record.Finishing:
		return fatalError{errHandedOver}
	case s.record.Finishing && !found.Finishing:
		// "skerry mirror finish" has taken over, but the previous mirror wrote the state once more before it noticed. Keep the
		// segments that it recorded.
		for _, id := range found.Segments {
			s.segments[id] = true
		}
	default:
		return fatalf("another mirror has taken over: run only one at a time")
	}
	return nil
}

// update changes the state and stores it.
func (s *state) update(ctx context.Context, change func(*stateRecord)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkHeld(ctx); err != nil {
		return err
	}
	change(&s.record)
	return s.write(ctx)
}

// renew renews the lease, which shows other mirrors that this one is running.
func (s *state) renew(ctx context.Context) error {
	s.mu.Lock()
	recent := time.Since(s.saved) < renewal/2
	s.mu.Unlock()
	if recent {
		return nil
	}
	return s.update(ctx, func(*stateRecord) {})
}

// release gives up the lease, so that the next mirror can start without waiting. An error is harmless: the next mirror just
// waits.
func (s *state) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseWatch)
	defer cancel()
	_ = s.update(ctx, func(r *stateRecord) { r.Holder = "" })
}

// remember stores the ids of segments that the source has. It must succeed before they are added to the target.
func (s *state) remember(ctx context.Context, ids []string) error {
	s.mu.Lock()
	for _, id := range ids {
		s.unsaved = s.unsaved || !s.segments[id]
		s.segments[id] = true
	}
	unsaved := s.unsaved
	s.mu.Unlock()
	if !unsaved {
		return nil
	}
	return s.update(ctx, func(*stateRecord) {})
}

func (s *state) remembers(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.segments[id]
}

// drop removes the ids of segments that neither side has any more. The change is saved with the next write of the state.
func (s *state) drop(ids ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		delete(s.segments, id)
	}
}

// commitIndex records a Raft index of Pyroscope's metastore, and returns the highest index seen so far.
func (s *state) commitIndex(seen uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.record.CommitIndex = max(s.record.CommitIndex, seen)
	return s.record.CommitIndex
}

func (s *state) verified() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record.Verified
}
