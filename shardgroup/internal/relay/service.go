package relay

import (
	"context"
	"fmt"

	"go.uber.org/zap"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/compactor"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/reads"
	"github.com/skerrydb/skerry/statemachine"
)

// These constants limit one AcceptTransfers call. The byte limit is derived from the maximum size of a worker's poll, which bounds the
// size of a transfer: a job's results arrive in one poll, and the job's blocks for one tenant form one transfer.
const (
	maxTransfers      = 4096
	maxTransfersBytes = compactor.MaxPollBytes - 1<<20
)

// AcceptTransfers adds transfers to the tenants' group, through any replica. Repeating an accepted transfer succeeds and has no
// effect.
func (r *Relays) AcceptTransfers(ctx context.Context, request *nodev1.AcceptTransfersRequest) (*nodev1.AcceptTransfersResponse, error) {
	if err := checkTransferredBlocks(request); err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return r.AcceptOwnTransfers(ctx, request)
}

// AcceptOwnTransfers is AcceptTransfers for the node's own relays, whose blocks are already validated and encoded.
func (r *Relays) AcceptOwnTransfers(ctx context.Context, request *nodev1.AcceptTransfersRequest) (*nodev1.AcceptTransfersResponse, error) {
	outcomes, err := r.acceptTransfers(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return &nodev1.AcceptTransfersResponse{Outcomes: outcomes}, nil
}

func (r *Relays) acceptTransfers(ctx context.Context, request *nodev1.AcceptTransfersRequest) (*raftlogv1.AcceptOutcomes, error) {
	if err := checkTransfers(request); err != nil {
		return nil, err
	}
	if err := r.options.Disk.RoomForBlocks(); err != nil {
		return nil, err
	}
	group, err := r.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, err
	}
	outcomes := &raftlogv1.AcceptOutcomes{}
	kind := statemachine.KindIn(r.options.Cluster.DataFormat(), raftlogv1.Kind_KIND_ACCEPT_TRANSFERS)
	command := groups.Command{Kind: kind, Range: request.GetRange(), Payload: request.GetTransfers(), Outcome: outcomes}
	if _, err := r.options.Groups.Propose(ctx, group, command); err != nil {
		return nil, err
	}
	for _, transfer := range request.GetTransfers().GetTransfers() {
		r.options.Meter.Added(transfer.GetTenant(), transfer.GetStream(), len(transfer.GetBlocks()), transfer.SizeVT())
	}
	if err := r.indexLongQueues(ctx, group, request.GetTransfers().GetTransfers()); err != nil {
		r.log.Debug("indexing long queues failed, will try again at a later transfer", zap.Error(err))
	}
	return outcomes, nil
}

// checkTransfers rejects invalid or oversized requests before they are replicated.
func checkTransfers(request *nodev1.AcceptTransfersRequest) error {
	transfers := request.GetTransfers().GetTransfers()
	if len(transfers) == 0 || len(transfers) > maxTransfers {
		return fmt.Errorf("%w: the request has %d transfers, want 1 to %d", fault.ErrBadRequest, len(transfers), maxTransfers)
	}
	if size := request.GetTransfers().SizeVT(); size > maxTransfersBytes {
		return fmt.Errorf("%w: the transfers have %d bytes, at most %d are allowed", fault.ErrBadRequest, size, maxTransfersBytes)
	}
	if !request.GetRange().Valid() || request.GetRange().GetKeyspace() != clusterv1.Keyspace_KEYSPACE_TENANT {
		return fmt.Errorf("%w: the request has no valid range of tenants", fault.ErrBadRequest)
	}
	return nil
}

// checkTransferredBlocks validates the blocks of a request before they are replicated.
func checkTransferredBlocks(request *nodev1.AcceptTransfersRequest) error {
	for _, transfer := range request.GetTransfers().GetTransfers() {
		for _, block := range transfer.GetBlocks() {
			err := metastorev1.ValidateBlock(block)
			if err == nil {
				err = metastorev1.CheckLimits(block)
			}
			if err == nil && (block.TenantName() != transfer.GetTenant() || block.GetShard() != transfer.GetStream()) {
				err = fmt.Errorf("%w: the block belongs to tenant %.128q and shard %d, which does not match the transfer's tenant and stream",
					fault.ErrBadRequest, block.TenantName(), block.GetShard())
			}
			if err != nil {
				return fmt.Errorf("block %.128q in transfer %d of stream %d to tenant %.128q: %w",
					block.GetId(), transfer.GetNumber(), transfer.GetStream(), transfer.GetTenant(), err)
			}
		}
	}
	return nil
}

// TransferStatus lists the transfers waiting in a group's outboxes. Any replica can serve it, but only the leader knows why transfers
// are waiting.
func (r *Relays) TransferStatus(ctx context.Context, request *nodev1.TransferStatusRequest) (*nodev1.TransferStatusResponse, error) {
	if _, err := r.options.Groups.Data(request.GetGroupId()); err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	led := r.of(request.GetGroupId())
	if request.GetFromLeader() && led == nil {
		return nil, groups.NotLeader(r.options.Groups, request.GetGroupId())
	}
	answer, err := r.options.Reads.ForOperator(ctx, request.GetGroupId(), func(ctx context.Context) statemachine.Query {
		return statemachine.OutboxStatus{Context: ctx}
	})
	if err != nil {
		return nil, err
	}
	waiting := answer.(*statemachine.Outboxes)
	chains := waiting.Chains
	limit := reads.ListLimit(request.GetLimit())
	lag := int64(r.options.Clock.Lag())
	response := &nodev1.TransferStatusResponse{
		Transfers: waiting.Transfers, Blocks: waiting.Blocks, OldestOnly: waiting.OldestOnly,
		Full: fullOutboxes(waiting, r.options.Cluster.Map(), limit),
	}
	for _, c := range chains {
		if len(response.Outboxes) == limit {
			response.Truncated = true
			break
		}
		info := &nodev1.OutboxInfo{Stream: c.Stream, Tenant: c.Tenant, Transfers: c.Transfers, Blocks: c.Blocks, Oldest: c.Oldest + lag}
		if led != nil {
			info.Error = led.waitReason(c.Stream, c.Tenant)
		}
		response.Outboxes = append(response.Outboxes, info)
	}
	if len(chains) > 0 {
		response.Oldest = chains[0].Oldest + lag
	}
	return response, nil
}

// fullOutboxes describes whose compaction has stopped, and which groups it waits for. It returns nil if no outbox is full.
func fullOutboxes(waiting *statemachine.Outboxes, m *clusterv1.Map, limit int) *nodev1.FullOutboxes {
	if len(waiting.Full) == 0 {
		return nil
	}
	tenants := waiting.Stopped
	full := &nodev1.FullOutboxes{Streams: waiting.Full, Tenants: tenants[:min(limit, len(tenants))], TenantCount: uint64(len(tenants))}
	for _, c := range waiting.Chains {
		if m != nil && slices.Contains(waiting.Full, c.Stream) {
			full.Destinations = append(full.Destinations, m.Lookup(clusterv1.BlockPoint(c.Tenant, c.Stream)).GetGroupId())
		}
	}
	slices.Sort(full.Destinations)
	full.Destinations = slices.Compact(full.Destinations)
	return full
}
