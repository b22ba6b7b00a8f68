package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

const (
	ofTenants = clusterv1.Keyspace_KEYSPACE_TENANT
	ofStreams = clusterv1.Keyspace_KEYSPACE_STREAM
)

// pair identifies a stream and a tenant. Transfers, which move compacted blocks from the stream to the tenant's group, are numbered for each pair.
type pair struct {
	stream uint32
	tenant string
}

// mark is the position of a transfer in the sequence of transfers from one stream to one tenant.
type mark struct{ incarnation, number uint64 }

func (m mark) less(other mark) bool {
	return cmp.Or(cmp.Compare(m.incarnation, other.incarnation), cmp.Compare(m.number, other.number)) < 0
}

// sides holds the progress of the transfers from one stream to one tenant, as the sender and the receiver record it. The stream's
// group records the last transfer that it has issued, and the last that it has finished. The tenant's group records the last
// transfer that it has accepted.
type sides struct {
	finished, accepted, issued mark
	deletedUntil               uint64
}

// marks holds the transfer progress of every pair of stream and tenant in a backup. It takes about 150 bytes of memory for each pair.
type marks map[pair]sides

func (b Backup) marks(ctx context.Context) (marks, error) {
	var tables []*nodev1.Table
	for _, part := range b.GetParts() {
		tables = append(tables, part.GetMarks()...)
	}
	found := marks{}
	return found, b.each(ctx, tables, func(_ *nodev1.Table, items []*raftlogv1.Saved) error {
		for _, item := range items {
			of, saved := pair{item.GetShard(), string(item.GetTenant())}, item.GetMark()
			s, at := found[of], mark{saved.GetIncarnation(), saved.GetNumber()}
			if item.GetKeyspace() == ofTenants {
				s.accepted, s.deletedUntil = at, saved.GetDeletedUntil()
			} else {
				s.issued = at
				if saved.GetFinished() > 0 {
					s.finished = mark{at.incarnation, saved.GetFinished()}
				}
			}
			found[of] = s
		}
		return nil
	})
}

// consistent checks that the transfer numbers of every pair satisfy finished ≤ accepted ≤ issued. If accepted < finished, some
// blocks are in neither the stream's group nor the tenant's group. If accepted > issued, some data is in the backup twice: in a
// tenant's blocks, and in the segments that those blocks were made from.
func (m marks) consistent() error {
	for of, s := range m {
		if s.accepted.less(s.finished) || s.issued.less(s.accepted) {
			return fmt.Errorf("%w: transfers of stream %d to tenant %.128q were delivered while the groups' states were being pinned for the backup: "+
				"all nodes must be reachable and support backups",
				errRetryable, of.stream, of.tenant)
		}
	}
	return nil
}

// delivered reports whether the tenant's group had already accepted the transfer.
func (m marks) delivered(t *raftlogv1.OutgoingTransfer) bool {
	return !m[pair{t.GetStream(), t.GetTenant()}].accepted.less(mark{t.GetIncarnation(), t.GetNumber()})
}

// renewed returns the transfer sequence numbers (marks) that streams and tenants get after a restore, in a deterministic order.
//
// A restored stream starts a new incarnation, which means that its transfer numbers restart. The tenant's mark moves to that incarnation, so that no transfer
// of an older incarnation is accepted. If the stream is not restored, the tenant's mark is raised to the last transfer that the stream has finished.
func (m marks) renewed(restored func(*raftlogv1.Saved) bool) (items []*raftlogv1.Saved) {
	next := map[uint32]uint64{}
	for of, s := range m {
		next[of.stream] = max(next[of.stream], s.issued.incarnation+1, s.accepted.incarnation+1)
	}
	for _, of := range slices.SortedFunc(maps.Keys(m), func(a, b pair) int { return cmp.Or(cmp.Compare(a.stream, b.stream), cmp.Compare(a.tenant, b.tenant)) }) {
		side := func(keyspace clusterv1.Keyspace, at *raftlogv1.SavedMark) *raftlogv1.Saved {
			return &raftlogv1.Saved{Keyspace: keyspace, Tenant: []byte(of.tenant), Shard: of.stream, Item: &raftlogv1.Saved_Mark{Mark: at}}
		}
		s := m[of]
		if stream := side(ofStreams, &raftlogv1.SavedMark{Incarnation: next[of.stream]}); restored(stream) {
			items, s.accepted = append(items, stream), mark{next[of.stream], 0}
		} else if s.accepted.less(s.finished) {
			s.accepted = s.finished
		}
		if s.accepted != (mark{}) {
			items = append(items, side(ofTenants, &raftlogv1.SavedMark{Incarnation: s.accepted.incarnation, Number: s.accepted.number, DeletedUntil: s.deletedUntil}))
		}
	}
	return items
}
