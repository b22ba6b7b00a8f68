// Package writes adds blocks to the groups of a node.
package writes

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder"
)

// Placement counts added blocks for adaptive placement.
type Placement interface {
	// Counting returns a callback for the result of adding the block, or nil if nothing is counted.
	Counting(*metastorev1.BlockMeta) func(*raftlogv1.Result)
}

// Options are the dependencies of Writes.
type Options struct {
	Groups    groups.Groups
	Cluster   *cluster.Cluster
	Disk      groups.Disk
	Bucket    *owner.Bucket
	Recorder  *recorder.Recorder
	Placement Placement
	Meter     *load.Meter
	Brake     *load.Brake
}

// Writes serves the AddBlock calls of the node API.
type Writes struct {
	options  Options
	serving  atomic.Bool
	cleanups cleanups
}

// New returns the writes of a node.
func New(options Options) *Writes { return &Writes{options: options} }

// ServesClients reports whether clients have added blocks through this process.
func (w *Writes) ServesClients() bool { return w.serving.Load() }

// AddBlock checks a block and adds it to its group.
func (w *Writes) AddBlock(ctx context.Context, request *nodev1.AddBlockRequest) (*nodev1.AddBlockResponse, error) {
	block, err := checkAddBlock(request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return w.AddCheckedBlock(ctx, request, block)
}

// AddCheckedBlock is like AddBlock, but for a router in the same process. The router must already have decoded the request's block,
// and checked as AddBlock would that the block is valid and within the limits.
func (w *Writes) AddCheckedBlock(ctx context.Context, request *nodev1.AddBlockRequest, block *metastorev1.BlockMeta) (*nodev1.AddBlockResponse, error) {
	if err := w.CheckNotCleaning(block); err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	began := time.Now()
	added, err := w.ProposeBlock(ctx, request, w.options.Placement.Counting(block))
	response := &nodev1.AddBlockResponse{Added: added}
	if err == nil && !added {
		response.Ignored, err = w.settleIgnored(ctx, request, block)
	}
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	if added && (block.TenantName() != "" || !request.GetFromClient()) { // Segment-writers never wait for the bucket.
		w.options.Recorder.Listed(ctx, block.TenantName(), block.GetShard(), block.GetId())
	}
	w.options.Meter.Added(block.TenantName(), block.GetShard(), 1, len(request.GetBlock()))
	w.options.Meter.Tenants.Added(began, block, len(request.GetBlock()))
	if request.GetFromClient() {
		if !w.serving.Load() { // load first: an atomic store on every add would cause contention between CPUs
			w.serving.Store(true)
		}
		w.options.Brake.Took(load.Add, began, time.Now())
	}
	return response, nil
}

// ProposeBlock adds a validated block, and reports whether it is new. The callback, if not nil, is called with the result even if the
// caller has given up.
func (w *Writes) ProposeBlock(ctx context.Context, request *nodev1.AddBlockRequest, applied func(*raftlogv1.Result)) (bool, error) {
	if err := cmp.Or(w.options.Bucket.CheckAdds(), w.options.Disk.RoomForBlocks()); err != nil {
		return false, err
	}
	group, err := w.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return false, err
	}
	kind := raftlogv1.Kind_KIND_ADD_BLOCK
	if request.GetRange().GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT && w.options.Cluster.Supports(clusterv1.FeatureReplacedBlocks) {
		kind = raftlogv1.Kind_KIND_ADD_TENANT_BLOCK
	}
	result, err := group.ProposeAnd(ctx, &raftlogv1.Command{
		Kind: kind, RequestId: request.GetRequestId(),
		Range: request.GetRange(), Payload: request.GetBlock(),
	}, applied)
	if err != nil {
		return false, err
	}
	w.options.Bucket.Changed()
	if result.GetStatus() == raftlogv1.Result_STATUS_STALE_LEADER {
		return false, fmt.Errorf("%w: %s", fault.ErrNotReady, result.GetMessage())
	}
	// Report the skipped block to a restore or an import, which must know that data was left out. A segment-writer could not act on the error.
	if result.GetStatus() == raftlogv1.Result_STATUS_ALREADY && result.GetMessage() != "" && !request.GetFromClient() {
		return false, fmt.Errorf("%w: %s: delete the object, or keep its data by rebuilding the index in a new cluster (see docs/recovery.md)",
			fault.ErrBadRequest, result.GetMessage())
	}
	return result.GetStatus() == raftlogv1.Result_STATUS_OK, groups.Refusal(result)
}

// checkAddBlock rejects invalid and oversized blocks before they are replicated. Nothing else limits the size of a block in the
// Raft log.
func checkAddBlock(request *nodev1.AddBlockRequest) (*metastorev1.BlockMeta, error) {
	if len(request.GetBlock()) > metastorev1.MaxBlockBytes {
		return nil, fmt.Errorf("%w: the block's metadata has %d bytes, at most %d are allowed",
			fault.ErrBadRequest, len(request.GetBlock()), metastorev1.MaxBlockBytes)
	}
	if len(request.GetRequestId()) != raft.RequestIDBytes {
		return nil, fmt.Errorf("%w: the request id has %d bytes, want %d", fault.ErrBadRequest, len(request.GetRequestId()), raft.RequestIDBytes)
	}
	if !request.GetRange().Valid() {
		return nil, fmt.Errorf("%w: the request has no valid range", fault.ErrBadRequest)
	}
	block, err := metastorev1.DecodeBlock(request.GetBlock())
	if err != nil {
		return nil, fmt.Errorf("%w: cannot decode the block's metadata: %w", fault.ErrBadRequest, err)
	}
	if err := metastorev1.ValidateBlock(block); err != nil {
		return nil, err
	}
	return block, metastorev1.CheckLimits(block)
}
