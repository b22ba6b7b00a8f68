package owner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/storage/objects"
)

// Bucket tells the node's components what they may do in Pyroscope's bucket. The object store is attached after the node has started, if at all. Until then
// everything is allowed, unless NewBucket was told to expect a store, in which case nothing is.
type Bucket struct {
	*Memory
	cluster *cluster.Cluster
	log     *zap.Logger
	guard   atomic.Pointer[Guard]
	changes atomic.Uint64
}

// NewBucket returns a bucket that is not attached yet.
func NewBucket(c *cluster.Cluster, dataDir string, awaited bool, log *zap.Logger) *Bucket {
	b := &Bucket{Memory: OpenMemory(dataDir, log), cluster: c, log: log}
	if awaited {
		b.Attach(nil, MaxInterval) // This guard never runs, so it allows nothing.
	}
	return b
}

// errStarting is returned while the node awaits its bucket.
var errStarting = status.Error(codes.Unavailable, "the node is starting, and has not opened its bucket yet")

// awaited reports whether the node's bucket is still to be attached.
func (b *Bucket) awaited() bool {
	guard := b.guard.Load()
	return guard != nil && guard.bucket == nil
}

// Attach makes the node obey the owner record in a store, and read it once per interval. The caller must run the
// returned Guard.
func (b *Bucket) Attach(store objects.Bucket, interval time.Duration) *Guard {
	guard := NewGuard(store, b.cluster, b.Memory, b.log)
	guard.interval = interval
	b.guard.Store(guard)
	return guard
}

// Store returns the store that was attached, or nil.
func (b *Bucket) Store() objects.Bucket {
	if guard := b.guard.Load(); guard != nil {
		return guard.bucket
	}
	return nil
}

// Allows calls Guard.Allows on the current guard.
func (b *Bucket) Allows() bool { return b.guard.Load().Allows() }

// Settled calls Guard.Settled on the current guard.
func (b *Bucket) Settled() bool { return b.guard.Load().Settled() }

// Unverified calls Guard.Unverified on the current guard.
func (b *Bucket) Unverified(led time.Duration) bool { return b.guard.Load().Unverified(led) }

// Outdated reports whether the directory's leader has found another copy's marker in the bucket.
func (b *Bucket) Outdated() bool { return b.standing.Load().GetOutdated() }

// MarkedSince returns the time of the cluster's oldest kept marker, or zero. A takeover from another copy starts the
// markers afresh, so it was not later.
func (b *Bucket) MarkedSince() time.Time {
	if markers := b.standing.Load().GetMarkers().GetMarkers(); len(markers) > 0 {
		return time.UnixMilli(markers[0].GetMadeAt() / int64(time.Millisecond)).UTC()
	}
	return time.Time{}
}

// Changed notes a change that a rollback of the disks would lose, so that the bucket gets a new marker.
func (b *Bucket) Changed() { b.changes.Add(1) }

// Changes returns the number of calls of Changed.
func (b *Bucket) Changes() uint64 { return b.changes.Load() }

// Mirrored calls Guard.Mirrored on the current guard.
func (b *Bucket) Mirrored() bool { return b.guard.Load().Mirrored() }

// MirroredBack reports whether a mirror owns the bucket, unless it is known to copy to this cluster.
func (b *Bucket) MirroredBack() bool {
	return b.Mirrored() && !b.guard.Load().mirror.Load().report().GetToSkerry()
}

// CheckAdds calls Guard.CheckAdds on the current guard.
func (b *Bucket) CheckAdds() error { return b.guard.Load().CheckAdds() }

// Unread calls Guard.Unread on the current guard.
func (b *Bucket) Unread() bool { return b.guard.Load().Unread() }

// Report calls Guard.Report on the current guard.
func (b *Bucket) Report() *nodev1.BucketReport { return b.guard.Load().Report() }

// ClaimError calls Guard.ClaimError on the current guard.
func (b *Bucket) ClaimError() string { return b.guard.Load().ClaimError() }

// Unchecked calls Guard.Unchecked on the current guard.
func (b *Bucket) Unchecked() Period { return b.guard.Load().Unchecked() }

// Collectors returns the metrics of the guard.
func (b *Bucket) Collectors() []prometheus.Collector { return Collectors(b.guard.Load) }

// TakenOver reports whether the node may recover the dead letters in its bucket, and write placement rules there.
func (b *Bucket) TakenOver() bool {
	cluster, _ := b.cluster.Watch()
	return cluster != nil && cluster.TakenOver() && b.guard.Load().Allows()
}

// Reconciled reports whether the cluster owns the bucket, and its index is known to have all blocks from before the takeover.
func (b *Bucket) Reconciled() bool {
	_, owned := b.ExpectsSegmentsFrom()
	return owned && b.Allows() && b.Unchecked().Empty()
}

// InheritedAt returns when the cluster has taken the bucket from another owner. It is zero for the first owner.
func (b *Bucket) InheritedAt() time.Time {
	g := b.guard.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.owner == nil || g.owner.Replaces == "" {
		return time.Time{}
	}
	return g.owner.Since
}

// LeftAlone reports whether the bucket's dead letters belong to another metastore or cluster.
func (b *Bucket) LeftAlone() bool {
	cluster, _ := b.cluster.Watch()
	return cluster == nil || !cluster.TakenOver() || b.Report().GetOwner() != "" || b.Outdated()
}

// CheckOwner returns an error if another cluster may own the bucket, so that an operator cannot change that cluster's dead letters
// from here.
func (b *Bucket) CheckOwner(ctx context.Context) error {
	guard := b.guard.Load()
	if guard.Unread() && !b.awaited() {
		guard.Check(ctx)
	}
	switch report := guard.Report(); {
	case report.GetOwner() != "":
		return status.Errorf(codes.FailedPrecondition,
			"cluster %s owns the bucket and its dead letters: send the command to that cluster, or see skerry doctor", report.GetOwner())
	case report.GetOutdated():
		return status.Error(codes.FailedPrecondition, "the cluster is behind its bucket, and leaves the dead letters alone: see skerry doctor")
	case report != nil:
		return status.Errorf(codes.FailedPrecondition, "the owner of the bucket and its dead letters is not known: %s; see skerry doctor", report.GetError())
	}
	return nil
}

// NotOwned is the error of Bucket.Owned if the node certainly must not write to a bucket. It says why.
type NotOwned string

func (e NotOwned) Error() string { return string(e) }

// Owned reads the owner record anew, and returns the store if this cluster may write to it. Any error other than
// NotOwned means that the owner is unknown.
func (b *Bucket) Owned(ctx context.Context) (objects.Bucket, error) {
	guard := b.guard.Load()
	switch {
	case guard == nil:
		return nil, NotOwned("node " + b.cluster.ID() + " has no bucket settings")
	case b.awaited():
		return nil, errStarting
	}
	guard.Check(ctx)
	cluster, _ := b.cluster.Watch()
	switch report := guard.Report(); {
	case guard.Allows():
		return guard.bucket, nil
	case report.GetMirror():
		return nil, NotOwned("a mirror owns the bucket")
	case report.GetOwner() != "":
		return nil, NotOwned("cluster " + report.GetOwner() + " owns the bucket")
	case report.GetOutdated():
		return nil, NotOwned("the cluster is behind its bucket")
	case isCopy(cluster) && !b.record().isOf(cluster):
		return nil, NotOwned("the cluster was restored as a copy, and does not own the bucket")
	default:
		return nil, fmt.Errorf("the bucket's owner is not known: %s", cmp.Or(report.GetError(), "the record was not read yet"))
	}
}

// CheckFree returns an error if the bucket has an owner, or if the owner record cannot be read. A new cluster must not use such a
// bucket.
func (b *Bucket) CheckFree(ctx context.Context) error {
	if b.awaited() {
		return errStarting
	}
	store := b.Store()
	if store == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	found, err := read(ctx, store)
	switch {
	case err != nil:
		return status.Errorf(codes.FailedPrecondition,
			"%s in %s cannot be read, so the bucket may belong to another cluster: %v; run skerry check bucket with the node's settings",
			RecordName, store, err)
	case !found.owns():
		return nil
	case found.Mirror:
		return status.Errorf(codes.FailedPrecondition,
			"the mirror command has reserved %s for Pyroscope's metastore: if no other Skerry cluster uses the bucket, delete %s",
			store, RecordName)
	}
	return status.Errorf(codes.FailedPrecondition, "%s belongs to cluster %s, and a new cluster would know none of the bucket's blocks: "+
		"bring back the old volumes, restore a backup with skerry init -nodes HOST:PORT,... -restore BACKUP, or use another bucket", store, found.ClusterID)
}

// CompleteTakeOver writes the owner record after the directory has accepted an operator's takeover.
func (b *Bucket) CompleteTakeOver(ctx context.Context, request *nodev1.OperateRequest, response *nodev1.OperateResponse) (*nodev1.OperateResponse, error) {
	if b.awaited() {
		return nil, errStarting
	}
	guard := b.guard.Load()
	if guard == nil {
		response.Steps = append(response.Steps,
			"no owner record is written, because node "+b.cluster.ID()+", which leads the directory group, has no bucket settings")
		return response, nil
	}
	steps, err := guard.TakeOver(ctx, request)
	if errors.Is(err, fault.ErrUnwise) || errors.Is(err, fault.ErrNotReady) {
		return nil, fault.ToStatus(err, clusterv1.DirectoryGroup)
	}
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition,
			"node %s cannot record this cluster as the bucket's owner in %s: %v; run skerry check bucket with the node's settings; "+
				"if the bucket is full, raise its quota, or delete old versions or other programs' objects; then repeat the command, "+
				"which may also still take effect by itself", b.cluster.ID(), RecordName, err)
	}
	if len(steps) > 0 {
		response.Steps = append(response.Steps, steps...)
		response.Changed = !request.GetDryRun()
	}
	return response, nil
}
