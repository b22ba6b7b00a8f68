package tombstones

import (
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// A range move copies three tables: the tombstones themselves, a table that maps each block to its latest tombstone, and a table that
// does the same for partitions. The keys of the last two tables start with a keyspace and a hash position.

// Name returns the name of the bucket that holds the tombstones.
func Name() []byte { return rowsName }

// CompactedName returns the name of the bucket that maps blocks to their tombstones.
func CompactedName() []byte { return compactedName }

// BuriedName returns the name of the bucket that maps partitions to their tombstones.
func BuriedName() []byte { return buriedName }

// Install stores a tombstone that was copied from another group, or deletes it if t is nil. It also updates "tombstone-order" and
// "tombstone-totals". It does not update the tables that map blocks and partitions to tombstones, because those are copied
// separately.
func (w *Writer) Install(name string, t *raftlogv1.Tombstone) error {
	was, err := w.Get(name)
	if err != nil {
		return err
	}
	held, waiting := 0, 0
	if was != nil {
		held--
		if !was.Assigned() {
			waiting--
			if err := w.order().Delete(orderKey(was)); err != nil {
				return err
			}
		}
	}
	if t != nil {
		held++
		if !t.Assigned() {
			waiting++
		}
		err = w.put(t)
	} else if was != nil {
		err = w.rows().Delete([]byte(name))
	}
	if err != nil {
		return err
	}
	return w.count(held, waiting)
}

// MovedSuffix is the format of a suffix for tombstone names, and takes the operation id of a range move. The move appends it to the
// names for which MadeAnywhere is true.
const MovedSuffix = " (moved %d)"

// MadeAnywhere reports, from a tombstone's name, whether the tombstone may be in a group that does not own its position in the hash
// space. Such tombstones are created by the jobs of streams, and by tenant deletions in the streams' outboxes. The result is false
// once the name has MovedSuffix. Only the last character is checked for that suffix. An original name always ends with a digit,
// whereas the tenant name inside it can be any text, including the text of the suffix.
func MadeAnywhere(name string) bool {
	return (strings.HasPrefix(name, Late) || strings.HasPrefix(name, Deleted)) && !strings.HasSuffix(name, ")")
}

// Late and Deleted are prefixes of tombstone names. Late is for blocks that arrived too late to be indexed, and Deleted is for
// deleted blocks. These names cannot collide with job names, which have no spaces.
const (
	Late    = "late "
	Deleted = "deleted by "
)

// Of returns a tombstone's keyspace and position in the hash space, which decide the range that it moves with.
func Of(t *raftlogv1.Tombstone) (clusterv1.Keyspace, uint64) {
	return clusterv1.BlockPoint(t.GetTenant(), t.GetShard())
}
