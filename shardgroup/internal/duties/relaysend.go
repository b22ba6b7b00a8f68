package duties

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/delivery"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

const (
	// Bounds of one command that accepts transfers. The adds of its group wait while it is applied: some
	// milliseconds. A pair costs most, as each has an index shard and a queue of its own.
	partPairs, partBytes = 32, 256 << 10
	// What one command may take: a proposal, and the way there.
	handoverTimeout = raft.ProposalTimeout + time.Second
)

// send hands a batch over to a replica of its group, another one at each attempt. If a part fails, all
// are sent again, which does no harm: as one command, which is more likely to succeed than many.
func (t *tenure) send(m *clusterv1.Map, batch *delivery.Batch, attempt int, patience time.Duration) (outcomes []*raftlogv1.AcceptOutcome, err error) {
	if attempt > 0 {
		if err := readable(&raftlogv1.AcceptTransfers{Transfers: batch.Transfers}); err != nil {
			return nil, err
		}
		patience = 0
	}
	err = inParts(t.ctx, t.duties.turns, patience, batch.Transfers, firstPart, func(part []*raftlogv1.OutgoingTransfer) error {
		ctx, cancel := context.WithTimeout(t.ctx, handoverTimeout)
		defer cancel()
		request := &nodev1.AcceptTransfersRequest{GroupId: batch.Group, Range: batch.Range, Transfers: &raftlogv1.AcceptTransfers{Transfers: part}}
		answer, err := t.duties.handOver(ctx, m, request, attempt)
		outcomes = append(outcomes, answer.GetOutcomes().GetOutcomes()...)
		return err
	})
	return outcomes, err
}

// firstPart returns as many transfers as a command may have, one at least. Those of a pair are together.
func firstPart(transfers []*raftlogv1.OutgoingTransfer) []*raftlogv1.OutgoingTransfer {
	pairs, bytes := 0, 0
	for i, transfer := range transfers {
		if i == 0 || transfer.GetStream() != transfers[i-1].GetStream() || transfer.GetTenant() != transfers[i-1].GetTenant() {
			pairs++
		}
		if bytes += transfer.SizeVT(); i > 0 && (pairs > partPairs || bytes > partBytes) {
			return transfers[:i]
		}
	}
	return transfers
}

// readable calls transfers invalid whose encoded blocks are damaged. Another node would only tell that
// its call failed.
func readable(transfers *raftlogv1.AcceptTransfers) error {
	encoded, err := transfers.MarshalVT()
	if err == nil {
		err = new(raftlogv1.AcceptTransfers).UnmarshalVT(encoded)
	}
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "a block in the outbox is damaged: inspect the store: %v", err)
	}
	return nil
}

// handOver asks the node's own replica first, and others after failures.
func (d *Duties) handOver(ctx context.Context, m *clusterv1.Map, request *nodev1.AcceptTransfersRequest, attempt int) (*nodev1.AcceptTransfersResponse, error) {
	var nodes []string
	if _, err := d.Of(request.GetGroupId()); err == nil {
		nodes = append(nodes, d.options.Cluster.ID())
	}
	for _, replica := range m.Group(request.GetGroupId()).Voters() {
		if replica.GetNodeId() != d.options.Cluster.ID() {
			nodes = append(nodes, replica.GetNodeId())
		}
	}
	if len(nodes) == 0 {
		return nil, fmt.Errorf("%w: no replica of group %d is known", fault.ErrNotReady, request.GetGroupId())
	}
	chosen := nodes[attempt%len(nodes)]
	if chosen == d.options.Cluster.ID() {
		return d.options.AcceptTransfers(ctx, request)
	}
	client, err := d.options.Cluster.Peer(chosen)
	if err != nil {
		return nil, err
	}
	return client.AcceptTransfers(ctx, request)
}
