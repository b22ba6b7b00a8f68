package statemachine

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
	"github.com/skerrydb/skerry/statemachine/outbox"
)

// transfersPerCheck is the number of transfers that a read handles between two checks of its context.
const transfersPerCheck = 256

// TransferPosition identifies a transfer. Positions are ordered by stream, then by creation. The zero value sorts first.
type TransferPosition = outbox.Position

// PendingTransfers reads the transfers in the outboxes of the group's streams. It returns a *Pending.
type PendingTransfers struct {
	Context context.Context
	// After is the position after which the read starts.
	After TransferPosition
	// MaxBytes and MaxTransfers limit the encoded size of the blocks and the number of transfers. 0 means no limit. A transfer
	// larger than MaxBytes is returned alone.
	MaxBytes     int
	MaxTransfers int
	// Skip reports whether to leave out a stream's transfers to a tenant. It may be nil. It must always return the same value for
	// the same arguments, or the returned transfers would have gaps.
	Skip func(stream uint32, tenant string) bool
}

// Pending holds transfers that are ready to be sent. The transfers of each stream and tenant are in order, without gaps.
type Pending struct {
	Transfers []PendingTransfer
	// More is true if more transfers may follow the last one.
	More bool
}

// PendingTransfer is a transfer in an outbox.
type PendingTransfer struct {
	At       TransferPosition
	Transfer *raftlogv1.OutgoingTransfer
	// MadeAt is the log time at which the transfer was created, in Unix nanoseconds.
	MadeAt int64
	// Bytes is the encoded size of the blocks.
	Bytes int
}

func (q PendingTransfers) read(v *view) (any, error) {
	table := v.outbox
	pending, size, looked := &Pending{}, 0, 0
	for at, err := range table.After(q.After) {
		looked++
		if err == nil && looked%transfersPerCheck == 0 {
			err = turn.Await(q.Context)
		}
		if err != nil {
			return nil, err
		}
		if q.Skip != nil && q.Skip(at.Stream, at.Tenant) {
			continue
		}
		if q.MaxTransfers > 0 && len(pending.Transfers) == q.MaxTransfers {
			pending.More = true
			break
		}
		one, err := q.one(v, table, at)
		if err != nil {
			return nil, err
		}
		size += one.Bytes
		if q.MaxBytes > 0 && size > q.MaxBytes && len(pending.Transfers) > 0 {
			pending.More = true
			break
		}
		pending.Transfers = append(pending.Transfers, one)
	}
	return pending, nil
}

func (q PendingTransfers) one(v *view, table outbox.View, at TransferPosition) (PendingTransfer, error) {
	transfer, err := table.Get(at)
	if err != nil {
		return PendingTransfer{}, err
	}
	stream, err := table.Stream(at.Stream)
	if err != nil {
		return PendingTransfer{}, err
	}
	one := PendingTransfer{At: at, MadeAt: transfer.GetMadeAt(), Transfer: &raftlogv1.OutgoingTransfer{
		Stream: at.Stream, Incarnation: stream.Incarnation, Tenant: at.Tenant,
		Previous: transfer.GetPrevious(), Number: at.Number, DeletedUntil: transfer.GetDeletedUntil(),
	}}
	if len(transfer.GetPacked()) > 0 {
		one.Bytes = int(transfer.GetBytes())
		one.Transfer.Blocks, err = outbox.Unpack(transfer)
		return one, err
	}
	ids, err := parseIDs(transfer.GetBlocks())
	if err != nil {
		return one, err
	}
	err = v.index.OutboxEntries(q.Context, at.Tenant, at.Stream, ids, func(encoded []byte) error {
		block := &metastorev1.BlockMeta{}
		one.Transfer.Blocks = append(one.Transfer.Blocks, block)
		one.Bytes += len(encoded)
		return block.UnmarshalVT(encoded)
	})
	if err == nil && len(one.Transfer.Blocks) != len(ids) {
		err = fmt.Errorf("transfer %d of stream %d to tenant %q lists %d blocks, but the index has only %d of them: inspect the store",
			at.Number, at.Stream, at.Tenant, len(ids), len(one.Transfer.Blocks))
	}
	return one, err
}

// OutboxTotals returns an []OutboxTotal with an element for each stream that ever created a transfer, sorted by point.
type OutboxTotals struct{}

// OutboxTotal summarises the transfers in a stream's outbox.
type OutboxTotal struct {
	Stream      uint32
	Incarnation uint64
	// Transfers and Blocks are counts. Bytes is the size of the blocks' metadata.
	Transfers, Blocks, Bytes uint64
	// Oldest is the log time at which the oldest transfer was created, or 0 if there is none.
	Oldest int64
}

func (OutboxTotals) read(v *view) (any, error) {
	table := v.outbox
	var totals []OutboxTotal
	for s, err := range table.Streams() {
		if err != nil {
			return nil, err
		}
		total := OutboxTotal{Stream: s.Shard, Incarnation: s.Incarnation, Transfers: s.Transfers, Blocks: s.Blocks, Bytes: s.Bytes}
		if s.Transfers > 0 {
			oldest, err := oldestOf(table, s.Shard)
			if err != nil {
				return nil, err
			}
			total.Oldest = oldest
		}
		totals = append(totals, total)
	}
	return totals, nil
}

func oldestOf(table outbox.View, stream uint32) (int64, error) {
	for at, err := range table.Of(TransferPosition{Stream: stream}) {
		if err != nil {
			return 0, err
		}
		transfer, err := table.Get(at)
		return transfer.GetMadeAt(), err
	}
	return 0, nil
}

// OutboxChains returns an []OutboxChain, with one element for each stream and tenant that have waiting transfers. The chain with
// the oldest transfer comes first.
type OutboxChains struct{ Context context.Context }

// OutboxChain summarises the transfers to one tenant in the outbox of one stream.
type OutboxChain struct {
	Stream            uint32
	Tenant            string
	Transfers, Blocks uint64
	// Oldest is the log time at which the chain's first transfer was created, in Unix nanoseconds.
	Oldest int64
}

func (q OutboxChains) read(v *view) (any, error) {
	table, places := v.outbox, map[chainOf]int{}
	var chains []OutboxChain
	looked := 0
	for at, err := range table.After(TransferPosition{}) {
		looked++
		if err == nil && looked%transfersPerCheck == 0 {
			err = turn.Await(q.Context)
		}
		if err != nil {
			return nil, err
		}
		transfer, err := table.Get(at)
		if err != nil {
			return nil, err
		}
		of := chainOf{at.Stream, at.Tenant}
		place, known := places[of]
		if !known {
			place = len(chains)
			places[of] = place
			chains = append(chains, OutboxChain{Stream: at.Stream, Tenant: at.Tenant, Oldest: transfer.GetMadeAt()})
		}
		chains[place].Transfers++
		chains[place].Blocks += uint64(len(transfer.GetBlocks()))
	}
	slices.SortStableFunc(chains, func(a, b OutboxChain) int { return cmp.Compare(a.Oldest, b.Oldest) })
	return chains, nil
}

// watermarks returns the numbers of the last issued, finished and accepted transfers of the given tenants, within the given set of
// points. It reads the accepted numbers from head rows. It also returns those head rows that list unindexed blocks.
//
// It takes a point set because a request can have a span for each tenant, and comparing each row with each span would be slow.
func (v *view) watermarks(in points.Set, tenants ...string) (marks *nodev1.Watermarks, unindexed []*heads.Head, err error) {
	marks = &nodev1.Watermarks{}
	table := v.outbox
	for _, tenant := range slices.Compact(slices.Sorted(slices.Values(tenants))) {
		if tenant == "" {
			continue
		}
		for mark, err := range table.ProgressAt(in, tenant) {
			if err == nil {
				mark.Incarnation, err = v.incarnations.of(table, mark.Stream)
			}
			if err != nil {
				return nil, nil, err
			}
			marks.Issued = append(marks.Issued, &nodev1.IssuedWatermark{
				Stream: mark.Stream, Tenant: tenant, Incarnation: mark.Incarnation, Issued: mark.Issued, Finished: mark.Finished,
			})
		}
		for head, err := range heads.NewView(v.tx).Of(in, tenant) {
			if err != nil {
				return nil, nil, err
			}
			marks.Accepted = append(marks.Accepted, &nodev1.AcceptedWatermark{
				Stream: head.Shard, Tenant: tenant, Incarnation: head.Mark.Incarnation, Accepted: head.Mark.Number,
			})
			if len(head.Blocks) > 0 {
				unindexed = append(unindexed, head)
			}
		}
	}
	slices.SortFunc(marks.Issued, func(a, b *nodev1.IssuedWatermark) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Tenant, b.Tenant))
	})
	slices.SortFunc(marks.Accepted, func(a, b *nodev1.AcceptedWatermark) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Tenant, b.Tenant))
	})
	return marks, unindexed, nil
}

// transferNumbers looks up which transfer an outbox block belongs to. It caches each chain of transfers that it reads.
type transferNumbers struct {
	table outbox.View
	known map[chainOf]map[string]uint64
}

type chainOf struct {
	stream uint32
	tenant string
}

func (n *transferNumbers) of(stream uint32, tenant, id string) (uint64, error) {
	numbers := n.known[chainOf{stream, tenant}]
	if numbers == nil {
		numbers = map[string]uint64{}
		for entry, err := range n.table.Chain(stream, tenant) {
			if err != nil {
				return 0, err
			}
			for _, block := range entry.GetBlocks() {
				numbers[block] = entry.Number
			}
		}
		n.known[chainOf{stream, tenant}] = numbers
	}
	number := numbers[id]
	if number == 0 {
		return 0, fmt.Errorf("block %s of tenant %q is in the outbox of stream %d, but in no transfer: inspect the store", id, tenant, stream)
	}
	return number, nil
}
