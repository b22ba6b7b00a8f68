package moves

import (
	"encoding/binary"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/storage/kv"
)

// This table holds the moves in which a group is the source or the target:
//
//	"moves"  operation id (8) → raftlog.v1.Move
//
// No operation has id 0, so that key stores the highest number of any attempt to copy a range to this group (Group.Received).
var movesName = []byte("moves")

// Load returns all moves, sorted by operation id, and the highest number of any attempt to copy a range to this group.
func Load(tx *kv.Tx) (all []*raftlogv1.Move, received uint64, err error) {
	rows := tx.Bucket(movesName)
	if rows == nil {
		return nil, 0, nil
	}
	err = rows.ForEach(func(k, v []byte) error {
		m := &raftlogv1.Move{}
		if err := m.UnmarshalVT(v); err != nil {
			return fmt.Errorf("moves: malformed row %x: %w", k, err)
		}
		if m.GetOperationId() == 0 {
			received = m.GetCopy()
			return nil
		}
		all = append(all, m)
		return nil
	})
	return all, received, err
}

// Receive stores the highest number of any attempt to copy a range to this group.
func Receive(tx *kv.Tx, copied uint64) error {
	return Store(tx, 0, &raftlogv1.Move{Copy: copied})
}

// Store stores the record of a move, or deletes it if m is nil.
func Store(tx *kv.Tx, operation uint64, m *raftlogv1.Move) error {
	rows, err := tx.CreateBucketIfNotExists(movesName)
	if err != nil {
		return err
	}
	key := binary.BigEndian.AppendUint64(nil, operation)
	if m == nil {
		return rows.Delete(key)
	}
	return buckets.PutMessage(rows, key, m)
}

// Route takes the result of an ownership check, and adjusts it for the moves in which the group takes part. A nil result means that
// the group serves the span. The source of a move refuses writes after the FENCE step, and reads too after the SEAL step.
func Route(group uint64, moves []*raftlogv1.Move, ref *clusterv1.RangeRef, refusal *clusterv1.RouteError, reads bool) *clusterv1.RouteError {
	for _, m := range moves {
		if !m.GetBefore().Overlaps(ref) {
			continue
		}
		switch m.GetState() {
		case raftlogv1.Move_STATE_FENCED, raftlogv1.Move_STATE_SEALED:
			if refusal == nil && (!reads || m.GetState() == raftlogv1.Move_STATE_SEALED) {
				// The directory will decide the move's outcome within milliseconds, so the router should retry on the same replica.
				// The reason EPOCH_AHEAD makes routers of all releases do that.
				return &clusterv1.RouteError{Reason: clusterv1.RouteError_REASON_EPOCH_AHEAD}
			}
		case raftlogv1.Move_STATE_RECEIVING, raftlogv1.Move_STATE_COMPLETE:
			if refusal != nil && ref.GetEpoch() >= m.GetAfter().GetEpoch() {
				return &clusterv1.RouteError{Reason: clusterv1.RouteError_REASON_EPOCH_AHEAD}
			}
		case raftlogv1.Move_STATE_LEAVING:
			if refusal != nil && m.GetBefore().GetGroupId() == group {
				refusal.Current = append(slices.Clip(refusal.Current), m.GetAfter())
			}
		}
	}
	return refusal
}

// Settled reports whether a group may change its rows at a position in the hash space: no move covers the position, or the move still
// allows writes. The group need not own the position, because streams create tombstones for tenants of other groups.
func Settled(moves []*raftlogv1.Move, keyspace clusterv1.Keyspace, point uint64) bool {
	for _, m := range moves {
		if m.GetState() != raftlogv1.Move_STATE_OPEN && m.GetBefore().GetKeyspace() == keyspace && m.GetBefore().Contains(point) {
			return false
		}
	}
	return true
}
