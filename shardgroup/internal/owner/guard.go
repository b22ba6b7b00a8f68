package owner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// MaxInterval is the longest time between two reads of the record.
	MaxInterval = 10 * time.Second
	// lease is how long a read of the record stays valid, counted from the start of the read. It is long enough to survive a few
	// failed reads.
	lease = time.Minute
	// checkTimeout bounds a read and the claim that may follow it.
	checkTimeout = 20 * time.Second
)

// Cluster is what a guard needs to know of its node's cluster.
type Cluster interface {
	// Watch returns the cluster's description, or nil if the node has no cluster yet, and a channel that is closed on the next change.
	Watch() (*clusterv1.Cluster, <-chan struct{})
}

// Guard watches the owner record in a node's bucket. A nil Guard stands for a node without a bucket: it allows everything and reports
// nothing.
type Guard struct {
	bucket  objects.Bucket
	cluster Cluster
	log     *zap.Logger
	// turn is a lock that is held while the record is read or written, so that an older read cannot overwrite the result of a
	// takeover.
	turn chan struct{}
	// successor is the id of the owner if that has superseded this cluster. Every add reads it, so it is not behind the mutex.
	successor atomic.Pointer[string]

	mu sync.Mutex
	// owner is the last record that was read, or nil if the bucket had none. readAt is when that read started.
	owner  *record
	readAt time.Time
	// err is the error of the last read.
	err error
}

// NewGuard returns a guard that allows nothing until Check has read the record.
func NewGuard(bucket objects.Bucket, cluster Cluster, log *zap.Logger) *Guard {
	return &Guard{bucket: bucket, cluster: cluster, log: log, turn: make(chan struct{}, 1)}
}

// Allows reports whether the node may hand out deletions, recover dead letters and write placement rules.
func (g *Guard) Allows() bool {
	if g == nil {
		return true
	}
	cluster, _ := g.cluster.Watch()
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.fresh() && (g.owner == nil || g.owner.ClusterID == cluster.GetClusterId())
}

// Mirrored reports whether the last record that was read belongs to a mirror. The result does not expire with the lease, because a
// mirror runs for days and needs the cluster to change nothing even during an outage of the bucket.
func (g *Guard) Mirrored() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.owner != nil && g.owner.Mirror
}

// CheckAdds returns an error if the last record that was read says that the cluster is superseded. The successor would never get a block
// that is acknowledged here, but it does get the dead letter that a refused writer leaves.
func (g *Guard) CheckAdds() error {
	if g == nil {
		return nil
	}
	if successor := g.successor.Load(); successor != nil {
		return fmt.Errorf("%w: cluster %s has superseded this cluster: send blocks there, and see skerry doctor", fault.ErrUnwanted, *successor)
	}
	return nil
}

// Unread reports whether the node does not know the owner record. Either no read has succeeded yet, or the record is damaged.
func (g *Guard) Unread() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.readAt.IsZero()
}

// fresh reports whether the last successful read is within its lease. The caller holds g.mu.
func (g *Guard) fresh() bool { return !g.readAt.IsZero() && time.Since(g.readAt) < lease }

// Report explains why the guard is blocking changes. It returns nil if nothing is blocked, before the first read has finished, and
// while the node has no cluster.
func (g *Guard) Report() *nodev1.BucketReport {
	if g == nil {
		return nil
	}
	cluster, _ := g.cluster.Watch()
	g.mu.Lock()
	defer g.mu.Unlock()
	id := cluster.GetClusterId()
	switch {
	case id == "":
		return nil
	case g.owner != nil && g.owner.ClusterID != id:
		return &nodev1.BucketReport{
			Owner: g.owner.ClusterID, OwnerSince: g.owner.Since.UnixNano(), Superseded: slices.Contains(g.owner.Predecessors, id),
			Mirror: g.owner.Mirror, MirrorIncomplete: g.owner.Incomplete,
		}
	case g.err != nil && !g.fresh():
		return &nodev1.BucketReport{Error: fault.Reportable(g.err.Error())}
	}
	return nil
}

// Run checks the record once per interval until the context ends. It also checks as soon as the cluster may claim the bucket.
func (g *Guard) Run(ctx context.Context, interval time.Duration) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for claimed, logged := false, ""; ctx.Err() == nil; {
		cluster, changed := g.cluster.Watch()
		if mayClaim(cluster) && !claimed {
			claimed = true
			g.Check(ctx)
		}
		logged = g.logChange(logged)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-ticker.C:
			g.Check(ctx)
		}
	}
}

// logChange logs the guard's state if it differs from the given previous state, and returns the current state.
func (g *Guard) logChange(last string) string {
	const held = "deletions, dead letters and placement rules are held back; see: skerry doctor"
	report := g.Report()
	state := report.GetOwner()
	if report.GetError() != "" {
		state = "unreadable"
	}
	switch {
	case state == last:
	case report == nil:
		g.log.Info("deletions, dead letters and placement rules are no longer held back")
	case report.GetMirror():
		g.log.Info("a mirror has reserved the bucket for Pyroscope's metastore: compaction, retention, "+held, zap.Stringer("objects", g.bucket))
	case report.GetOwner() != "":
		g.log.Warn("another cluster owns the bucket: "+held, zap.String("owner", report.GetOwner()), zap.Stringer("objects", g.bucket))
	default:
		g.log.Warn("the bucket's owner record cannot be read: "+held, zap.String("error", report.GetError()), zap.Stringer("objects", g.bucket))
	}
	return state
}

// mayClaim reports whether a cluster may claim a bucket that has no owner. A restored cluster may be a test copy, so it may claim the
// bucket only if it has superseded the original. A cluster in data format 1 never claims, because that format does not record whether
// clients have added blocks.
func mayClaim(c *clusterv1.Cluster) bool {
	source := c.GetRestoration().GetClusterId()
	return c.GetTakenOverAt() != 0 && (source == "" || source == c.GetClusterId() || len(c.GetPredecessors()) > 0)
}

// Check reads the record. If the bucket has none, Check claims the bucket when mayClaim allows it.
func (g *Guard) Check(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if g.enter(ctx) != nil {
		return
	}
	defer g.leave()
	found, err := g.refresh(ctx)
	cluster, _ := g.cluster.Watch()
	if err != nil || found.owns() || !mayClaim(cluster) {
		return
	}
	err = g.claim(ctx, newRecord(cluster, "", "clients add blocks"), found != nil)
	if err != nil && !errors.Is(err, objects.ErrExists) {
		// A failed claim is not an error, because a bucket without an owner blocks nothing. The bucket's metrics count the failure.
		g.log.Debug("claiming the bucket failed", zap.Error(err))
		return
	}
	// Read the record back, because another cluster may have claimed the bucket at the same time. If this read fails, the next check
	// repeats it.
	_, _ = g.refresh(ctx)
}

// claim writes the record only if none exists. Over a released record, and on a store without conditional writes, it writes
// unconditionally.
func (g *Guard) claim(ctx context.Context, r *record, released bool) error {
	content, err := r.encode()
	if err != nil {
		return err
	}
	if !released {
		if err := g.bucket.PutIfAbsent(ctx, RecordName, content); !errors.Is(err, objects.ErrUnsupported) {
			return err
		}
	}
	return g.bucket.Put(ctx, RecordName, content)
}

// TakeOver makes this cluster the bucket's owner, replacing any other owner. It returns a description of the change for the operator,
// or "" if the cluster already owns the bucket.
func (g *Guard) TakeOver(ctx context.Context, actor, reason string, dryRun bool) (step string, err error) {
	if err := g.enter(ctx); err != nil {
		return "", err
	}
	defer g.leave()
	cluster, _ := g.cluster.Watch()
	found, err := g.refresh(ctx)
	step = fmt.Sprintf("%s names this cluster as the owner of %s", RecordName, g.bucket)
	switch {
	case err != nil && !errors.Is(err, errDamaged):
		return "", err
	case cluster == nil:
		return "", errors.New("the node does not know its cluster yet")
	case found != nil && found.ClusterID == cluster.GetClusterId():
		return "", nil
	case found.owns() && found.Mirror:
		step += ", in place of Pyroscope's metastore, which must be stopped"
	case found.owns():
		step += fmt.Sprintf(", in place of cluster %s, which stops deleting objects and must receive no more blocks", found.ClusterID)
	}
	if dryRun {
		return step, nil
	}
	next := newRecord(cluster, actor, reason)
	if r := cluster.GetRestoration(); r.Open() && cluster.Supersedes(r.GetClusterId()) && found != nil && !found.Mirror {
		next.supersede(found) // the command that created the cluster may not have seen this owner
	}
	content, err := next.encode()
	if err == nil {
		err = g.bucket.Put(ctx, RecordName, content)
	}
	if err == nil {
		found, err = g.refresh(ctx)
	}
	if err == nil && (found == nil || found.ClusterID != cluster.GetClusterId()) {
		err = errors.New("the owner record was written, but reads back differently")
	}
	return step, err
}

func newRecord(c *clusterv1.Cluster, actor, reason string) *record {
	return &record{
		ClusterID: c.GetClusterId(), Since: time.Now().UTC().Truncate(time.Second),
		Actor: fault.Reportable(actor), Reason: fault.Reportable(reason), Predecessors: c.GetPredecessors(),
	}
}

// refresh reads the record and caches the result. The caller holds g.turn.
func (g *Guard) refresh(ctx context.Context) (*record, error) {
	started := time.Now()
	found, err := read(ctx, g.bucket)
	cluster, _ := g.cluster.Watch()
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil && found == nil && g.owner != nil && slices.Contains(g.owner.Predecessors, cluster.GetClusterId()) {
		// Keep the cached record, which says that this cluster was superseded. Deleting the record from the bucket must not give the
		// bucket back to this cluster. The successor will write the record again.
		found = g.owner
	}
	g.err = err
	switch {
	case err == nil:
		g.owner, g.readAt = found, started
		if !found.owns() {
			g.owner = nil
		}
		var successor *string
		if found != nil && slices.Contains(found.Predecessors, cluster.GetClusterId()) {
			successor = &found.ClusterID
		}
		g.successor.Store(successor)
	case errors.Is(err, errDamaged):
		// The record in the bucket is damaged, so it has changed since it was cached, and the cached copy is outdated.
		g.owner, g.readAt = nil, time.Time{}
	}
	return found, err
}

func (g *Guard) enter(ctx context.Context) error {
	select {
	case g.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (g *Guard) leave() { <-g.turn }

// Collectors returns the metrics of the guard that the given function returns at scrape time.
func Collectors(guard func() *Guard) []prometheus.Collector {
	gauge := func(reason string, holds func(*nodev1.BucketReport) bool) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_bucket_held", ConstLabels: prometheus.Labels{"reason": reason},
			Help: "1 while the node holds back deletions, dead letters and placement rules: another cluster owns the bucket (other_owner), " +
				"or the owner record cannot be read (unreadable).",
		}, func() float64 {
			if holds(guard().Report()) {
				return 1
			}
			return 0
		})
	}
	return []prometheus.Collector{
		gauge("other_owner", func(r *nodev1.BucketReport) bool { return r.GetOwner() != "" }),
		gauge("unreadable", func(r *nodev1.BucketReport) bool { return r.GetError() != "" }),
	}
}
