// Package owner decides whether a cluster may change the contents of its bucket. Two clusters can share a bucket without knowing of
// each other: a restored copy and the live cluster, or lost nodes that return after a recovery. If both deleted objects, each would
// delete blocks that the other still lists. A record in the bucket therefore names the one cluster that may hand out deletions,
// recover dead letters and write placement rules.
//
// The record is not a lock. Each node reads it periodically, and trusts a read for a limited time (the lease). So the old owner may
// keep acting for that long after an operator has replaced it. That is harmless: a tombstone waits much longer than a lease before it
// is handed to a worker. So by the time the old owner deletes a job's source blocks, the job's results are already in the bucket,
// where the new owner finds them when it catches up with the bucket.
//
// Invariant only-an-operator-changes-the-owner: a record can vanish, by a lifecycle rule or because a folder is not mounted yet. So a
// cluster remembers the last record that it has seen (see Memory), and claims only a bucket in which it has never seen an owner.
package owner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
	"uuid"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// RecordName is the name of the owner record in the bucket. The record is not in a folder, because Pyroscope treats folders as
// tenants.
const RecordName = "skerry-owner.json"

const maxRecordBytes = 64 << 10

// record is the content of the object. Readers ignore unknown fields, so later releases can add some.
type record struct {
	ClusterID string    `json:"cluster_id"`
	Since     time.Time `json:"since"`
	// Actor and Reason tell operators who made the cluster the owner, and why.
	Actor  string `json:"actor,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Predecessors lists the clusters that the owner has superseded.
	Predecessors []string `json:"predecessors,omitempty"`
	// Replaces and ReplacesSince are the ClusterID and Since of the record that a takeover has replaced.
	Replaces      string    `json:"replaces,omitempty"`
	ReplacesSince time.Time `json:"replaces_since,omitzero"`
	// Mirror is set by `skerry mirror`, which reserves the bucket for Pyroscope's metastore. ClusterID is then set to an id that
	// belongs to no real cluster, so that older releases also leave the bucket alone.
	Mirror bool `json:"mirror,omitempty"`
	// Incomplete is set by `skerry mirror` until its first copy is complete, and again if it stops and needs an operator's help.
	Incomplete bool `json:"incomplete,omitempty"`
	// Released is set by a mirror that failed to start in a bucket without an owner. The bucket then has no owner again.
	Released bool `json:"released,omitempty"`
	// CheckBefore is set if the owner's index may lack objects that were written before this time. See package gaps.
	CheckBefore time.Time `json:"check_before,omitzero"`

	// content is the object from which the record was decoded, if any.
	content []byte
}

// isOf reports whether the record names the given cluster as the owner. Both may be nil.
func (r *record) isOf(c *clusterv1.Cluster) bool { return r.owns() && r.ClusterID == c.GetClusterId() }

// owns reports whether the record names an owner. A nil record names none.
func (r *record) owns() bool { return r != nil && !r.Released }

// succeeds reports whether the other record, which may be nil, is the one that r has replaced, or an earlier one of that
// owner. Both times come from that owner's clocks, so a new takeover by it is told apart even if the clusters' clocks differ.
func (r *record) succeeds(other *record) bool {
	return other != nil && other.ClusterID == r.Replaces && !other.Since.After(r.ReplacesSince)
}

// errDamaged means that the record exists but names no valid owner.
var errDamaged = errors.New("the owner record is corrupt")

// read returns the record, or nil if the bucket has none.
func read(ctx context.Context, bucket objects.Bucket) (*record, error) {
	content, err := bucket.Get(ctx, RecordName, maxRecordBytes)
	switch {
	case errors.Is(err, objects.ErrNotFound):
		return nil, nil
	case errors.Is(err, objects.ErrTooLarge), errors.Is(err, objects.ErrUnreadable):
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	case err != nil:
		return nil, err
	}
	return decode(content)
}

func decode(content []byte) (*record, error) {
	r := &record{content: content}
	if err := json.Unmarshal(content, r); err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	if _, err := uuid.Parse(r.ClusterID); err != nil {
		return nil, fmt.Errorf("%w: the record has no valid cluster id", errDamaged)
	}
	return r, nil
}

// supersede adds an earlier owner and its predecessors to the record's predecessors.
func (r *record) supersede(old *record) {
	more := slices.DeleteFunc(append(slices.Clone(old.Predecessors), old.ClusterID), func(id string) bool {
		return id == r.ClusterID || slices.Contains(r.Predecessors, id)
	})
	r.Predecessors = slices.Concat(r.Predecessors, more[max(0, len(more)-clusterv1.MaxPredecessors):])
}

// encode returns the object's content. A record that was read is written back unchanged, with the fields of later releases.
func (r *record) encode() ([]byte, error) {
	if r.content != nil {
		return r.content, nil
	}
	content, err := json.MarshalIndent(r, "", "  ")
	return append(content, '\n'), err
}
