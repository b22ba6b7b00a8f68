// Package owner decides whether a cluster may change what is in its bucket. Two clusters can share a bucket without ever
// meeting: a restored copy beside the live cluster, or lost nodes that return after a recovery. If both had objects
// deleted, each would delete blocks that the other lists. So a record in the bucket names the one cluster that hands
// out deletions, takes dead letters and writes placement rules.
//
// The record is no lock. Each node reads it again and again, and acts on a read for the length of a lease at most. So
// the old owner may go on for that long after an operator replaced it. That does no harm: a tombstone waits far longer
// before it is handed out, so the results of its job are in the bucket when the new owner catches up.
package owner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/skerrydb/skerry/storage/objects"
)

// RecordName is the name of the record in the bucket. It is no folder, because Pyroscope takes folders for tenants.
const RecordName = "skerry-owner.json"

const maxRecordBytes = 64 << 10

// record is the content of the object. Readers ignore unknown fields, so later releases can add some.
type record struct {
	ClusterID string    `json:"cluster_id"`
	Since     time.Time `json:"since"`
	// Who made the cluster the owner and why, for people.
	Actor  string `json:"actor,omitempty"`
	Reason string `json:"reason,omitempty"`
	// The clusters that the owner has superseded.
	Predecessors []string `json:"predecessors,omitempty"`
	// Mirror is set by skerry mirror, which reserves the bucket for Pyroscope's metastore. ClusterID is then an id that no
	// cluster has, so older releases hold back too.
	Mirror bool `json:"mirror,omitempty"`
}

// errDamaged marks an object that is there and names no owner.
var errDamaged = errors.New("it is damaged")

// read returns the record, or nil if the bucket has none.
func read(ctx context.Context, bucket objects.Bucket) (*record, error) {
	content, err := bucket.Get(ctx, RecordName, maxRecordBytes)
	switch {
	case errors.Is(err, objects.ErrNotFound):
		return nil, nil
	case errors.Is(err, objects.ErrTooLarge):
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	case err != nil:
		return nil, err
	}
	r := &record{}
	if err := json.Unmarshal(content, r); err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	if uuid.Validate(r.ClusterID) != nil {
		return nil, fmt.Errorf("%w: it names no cluster", errDamaged)
	}
	return r, nil
}

func (r *record) encode() ([]byte, error) {
	content, err := json.MarshalIndent(r, "", "  ")
	return append(content, '\n'), err
}
