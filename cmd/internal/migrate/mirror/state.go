package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/skerrydb/skerry/internal/mirrorstate"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// stateName is the object in which a mirror keeps what it must know after a restart.
	stateName = mirrorstate.Name
	// maxStateBytes is large enough for the ids of about two million segments.
	maxStateBytes = 64 << 20

	// writeInterval is the least time between two writes of the state. Some stores allow one write of an object per second.
	writeInterval = 2 * time.Second
	// renewal is the longest time between two writes by a running mirror. It is longer than writeInterval, so that passes rarely
	// have to wait for a renewal.
	renewal = 3 * time.Second
	// leaseWatch is how long a new mirror watches the state object to see whether another mirror still writes it. This avoids
	// comparing the clocks of two machines.
	leaseWatch = 8 * time.Second
	// witnessesMax limits the blocks by which the source is recognised. Each is of another tenant, because retention may empty a tenant.
	witnessesMax = 8
)

// stateRecord is the content of the state object.
type stateRecord struct {
	// ID identifies the mirror. The owner record holds this id while the mirror is active.
	ID string `json:"id"`
	// Started is when the mirror first started. It is zero in the state of release 0.1.0.
	Started time.Time `json:"started,omitzero"`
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
	Finished bool `json:"finished,omitempty"`
	// Progress comes before the long fields, so that nodes need not read those. See mirrorstate.Head.
	Progress mirrorstate.Progress `json:"progress"`
	// ShardLimits describes the placement rules at the start of a mirror that copies to Pyroscope's metastore.
	ShardLimits shardLimits `json:"shard_limits,omitzero"`
	Witnesses   []witness   `json:"witnesses,omitempty"`
	// Segments lists the segments that were seen in the source and may be in the target. The mirror removes another
	// segment from the target only if a compaction result has its profiles, or its object is gone.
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

// state is a mirror's copy of the state object and of the owner record. It is safe for concurrent use.
type state struct {
	mirror *Mirror
	bucket objects.Bucket
	// writing is held during a write of the state object. It also guards attempted, the time at which the last write ended or failed.
	writing   *semaphore.Weighted
	attempted time.Time

	mu     sync.Mutex
	record stateRecord
	owner  ownerRecord
	// segments holds the ids of the segments that were seen in the source. The value is true once the id is stored in the state object.
	segments map[string]bool
	saved    time.Time
}

// newState returns a state in which this process holds the lease. Nothing is written to the bucket yet.
func (m *Mirror) newState(record stateRecord, owner ownerRecord, finishing bool) *state {
	s := &state{
		mirror: m, bucket: m.options.Bucket, writing: semaphore.NewWeighted(1),
		record: record, owner: owner, segments: map[string]bool{},
	}
	s.record.Holder, s.record.Finishing, s.record.Segments = rand.Text(), finishing, nil
	s.adopt(record.Segments)
	return s
}

// adopt remembers the segments that another mirror has stored.
func (s *state) adopt(ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		s.segments[id] = true
	}
}

func (s *state) get() stateRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record
}

// set changes the record. The change is stored with the next write.
func (s *state) set(change func(*stateRecord)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.record)
}

// setIncomplete sets the field Incomplete of the owner record. The record is stored with the next write of the state.
func (s *state) setIncomplete(incomplete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.owner.Incomplete = incomplete
}

// claim stores the state without checking who holds the lease. The caller holds s.writing, or is the only user.
func (s *state) claim(ctx context.Context) error {
	progress := s.mirror.progress(s.get())
	s.mu.Lock()
	s.record.Writes++
	record := s.record
	record.Progress, record.Segments = progress, slices.Sorted(maps.Keys(s.segments))
	s.mu.Unlock()
	err := writeJSON(ctx, s.bucket, stateName, &record)
	s.attempted = time.Now()
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range record.Segments {
		if _, remembered := s.segments[id]; remembered {
			s.segments[id] = true
		}
	}
	s.saved = s.attempted
	return nil
}

// takeOver takes the lease from the previous mirror, and keeps the segments that it has stored until now.
func (s *state) takeOver(ctx context.Context) error {
	var found stateRecord
	if _, err := readJSON(ctx, s.bucket, stateName, &found); err != nil {
		return err
	}
	s.adopt(found.Segments)
	return s.claim(ctx)
}

// checkHeld fails if this process has lost the lease or the bucket. Otherwise it updates the owner record. The caller holds s.writing.
func (s *state) checkHeld(ctx context.Context) error {
	var found stateRecord
	if _, err := readJSON(ctx, s.bucket, stateName, &found); err != nil {
		return err
	}
	var owner ownerRecord
	if _, err := readJSON(ctx, s.bucket, ownerName, &owner); err != nil {
		return err
	}
	s.mu.Lock()
	own, wanted := s.record, s.owner
	s.mu.Unlock()
	wanted.Finished = own.Finished
	vanished := owner.ClusterID == "" && found.ID == own.ID
	switch {
	case owner.ClusterID != own.ID && !vanished:
		return fatalf("%s no longer names this mirror as the bucket's owner: a cluster has taken over the bucket, "+
			"or the bucket was emptied or is not mounted", ownerName)
	case found.ID != own.ID: // The state has vanished, or a late write of an earlier mirror has replaced it.
	case found.Holder == own.Holder:
	case found.Finishing && !own.Finishing:
		return fatalError{errHandedOver}
	case own.Finishing && !found.Finishing:
		// "skerry mirror finish" has taken over, but the previous mirror wrote the state once more before it noticed.
		s.adopt(found.Segments)
	default:
		return fatalf("another mirror has taken over: run only one at a time")
	}
	if vanished {
		if err := s.mirror.mayReclaim(ctx, own.ID); err != nil {
			return err
		}
		s.mirror.notef("%s has vanished, and is written again: check the bucket's lifecycle rules", ownerName)
	}
	if vanished || owner.Incomplete != wanted.Incomplete || owner.Finished != wanted.Finished {
		return writeJSON(ctx, s.bucket, ownerName, &wanted)
	}
	return nil
}

// saveIf writes the state object if the function needed returns true, both now and after any concurrent write has ended. That
// function runs under s.mu. Writes are kept at least writeInterval apart.
func (s *state) saveIf(ctx context.Context, needed func() bool) error {
	check := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return needed()
	}
	if !check() {
		return nil
	}
	if err := s.writing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.writing.Release(1)
	if !check() {
		return nil
	}
	if err := sleep(ctx, writeInterval-time.Since(s.attempted)); err != nil {
		return err
	}
	if err := s.checkHeld(ctx); err != nil {
		return err
	}
	return s.claim(ctx)
}

// update changes the state and stores it.
func (s *state) update(ctx context.Context, change func(*stateRecord)) error {
	s.set(change)
	return s.saveIf(ctx, func() bool { return true })
}

// renew renews the lease if that is due, which shows other mirrors that this one is running.
func (s *state) renew(ctx context.Context) error {
	return s.saveIf(ctx, func() bool { return time.Since(s.saved) >= renewal-renewalPoll })
}

// renewalPoll is how often a running mirror calls renew.
const renewalPoll = 500 * time.Millisecond

// confirm fails unless the bucket shows that this process holds the lease.
func (s *state) confirm(ctx context.Context) error {
	if err := s.writing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.writing.Release(1)
	return s.checkHeld(ctx)
}

// bucketTime converts a local time to the bucket's clock. It takes the offset from the modification time of the state object.
func (s *state) bucketTime(ctx context.Context, t time.Time) (time.Time, error) {
	if err := s.writing.Acquire(ctx, 1); err != nil {
		return t, err
	}
	defer s.writing.Release(1)
	attributes, err := s.bucket.Attributes(ctx, stateName)
	return t.Add(attributes.Modified.Sub(s.attempted)), err
}

// release gives up the lease, so that the next mirror can start without waiting. An error is harmless: the next mirror just
// waits. The caller is the state's only user.
func (s *state) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseWatch)
	defer cancel()
	if sleep(ctx, writeInterval-time.Since(s.attempted)) == nil && s.confirm(ctx) == nil {
		s.set(func(r *stateRecord) { r.Holder = "" })
		_ = s.claim(ctx)
	}
}

// remember records that the source has a segment, and reports whether the segment's id is already stored in the state object. Only
// then may the segment be added to the target.
func (s *state) remember(id string) (saved bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, remembered := s.segments[id]; !remembered {
		s.segments[id] = false
	}
	return s.segments[id]
}

// saveSegments writes the state object if any of the given segments was passed to remember, but is not stored yet.
func (s *state) saveSegments(ctx context.Context, among suspects) error {
	return s.saveIf(ctx, func() bool {
		for _, ids := range among {
			for _, id := range ids {
				if saved, remembered := s.segments[id]; remembered && !saved {
					return true
				}
			}
		}
		return false
	})
}

func (s *state) remembers(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, remembered := s.segments[id]
	return remembered
}

func (s *state) remembered() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.segments))
}

// drop removes blocks that neither side has any more. The change is saved with the next write of the state.
func (s *state) drop(ids ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		delete(s.segments, id)
	}
	s.record.Witnesses = slices.DeleteFunc(slices.Clone(s.record.Witnesses), func(w witness) bool { return slices.Contains(ids, w.ID) })
}

// offerWitness takes a block that both sides have, and makes it its tenant's witness if it has a higher level or is newer than the present one.
func (s *state) offerWitness(block *metastorev1.BlockMeta) {
	if block.GetCompactionLevel() == 0 {
		return
	}
	offered := witness{block.TenantName(), block.GetShard(), block.GetCompactionLevel(), block.GetId()}
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.record.Witnesses // Copies of the record share the list, so it is replaced, never modified.
	switch i := slices.IndexFunc(all, func(w witness) bool { return w.Tenant == offered.Tenant }); {
	case i < 0 && len(all) < witnessesMax:
		s.record.Witnesses = append(slices.Clone(all), offered)
	case i >= 0 && cmp.Or(cmp.Compare(offered.Level, all[i].Level), cmp.Compare(offered.ID, all[i].ID)) > 0:
		s.record.Witnesses = slices.Replace(slices.Clone(all), i, i+1, offered)
	}
}
