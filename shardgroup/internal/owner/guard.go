package owner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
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
	// lease is how long a node acts on a read, counted from its start. It lets a few reads in a row fail.
	lease = time.Minute
	// checkTimeout bounds a read and the claim that may follow it.
	checkTimeout = 20 * time.Second
)

// Cluster is what a guard needs to know of its node's cluster.
type Cluster interface {
	// Watch returns the cluster's description, or nil while the node has none, and a channel that is closed when it changes.
	Watch() (*clusterv1.Cluster, <-chan struct{})
}

// Guard follows the owner record of a node's bucket. A nil guard stands for a node without a bucket: it allows all,
// and reports nothing.
type Guard struct {
	bucket  objects.Bucket
	cluster Cluster
	log     *zap.Logger
	// Full while the record is read or written, so that an older read cannot overwrite the result of a takeover.
	turn chan struct{}

	mu sync.Mutex
	// The last record that was read, nil if the bucket had none, and when that read started.
	owner  *record
	readAt time.Time
	// Why the last read failed.
	err error
}

// NewGuard returns a guard that allows nothing until Check has read the record.
func NewGuard(bucket objects.Bucket, cluster Cluster, log *zap.Logger) *Guard {
	return &Guard{bucket: bucket, cluster: cluster, log: log, turn: make(chan struct{}, 1)}
}

// Allows reports whether the node may hand out deletions, take dead letters and write placement rules.
func (g *Guard) Allows() bool {
	if g == nil {
		return true
	}
	cluster, _ := g.cluster.Watch()
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.fresh() && (g.owner == nil || g.owner.ClusterID == cluster.GetClusterId())
}

// Mirrored reports whether the last record that was read is a mirror's. It has no lease: a mirror copies for days, and
// relies on the cluster to change nothing while the bucket is down.
func (g *Guard) Mirrored() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.owner != nil && g.owner.Mirror
}

// Unread reports whether the node does not know the record, because it has never read it or found it damaged.
func (g *Guard) Unread() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.readAt.IsZero()
}

// fresh reports whether the last good read is within its lease. The caller holds the lock.
func (g *Guard) fresh() bool { return !g.readAt.IsZero() && time.Since(g.readAt) < lease }

// Report says why the guard allows nothing. It is nil if it allows all, before the first read has ended, and while the
// node has no cluster.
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
			Owner: g.owner.ClusterID, OwnerSince: g.owner.Since.UnixNano(), Superseded: slices.Contains(g.owner.Predecessors, id), Mirror: g.owner.Mirror,
		}
	case g.err != nil && !g.fresh():
		return &nodev1.BucketReport{Error: fault.Reportable(g.err.Error())}
	}
	return nil
}

// Run checks the record after each interval until the context ends, and at once when the cluster may claim the bucket.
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

// logChange logs the guard's state if it differs from the last one that was logged, and returns it.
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

// mayClaim reports whether a cluster becomes the owner of a bucket that has none. A restored cluster may be a test copy,
// so it does only if it has superseded the original. Data format 1 does not record whether clients have added blocks.
func mayClaim(c *clusterv1.Cluster) bool {
	source := c.GetRestoration().GetClusterId()
	return c.GetTakenOverAt() != 0 && (source == "" || source == c.GetClusterId() || len(c.GetPredecessors()) > 0)
}

// Check reads the record, and claims a bucket without one if the cluster may.
func (g *Guard) Check(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if g.enter(ctx) != nil {
		return
	}
	defer g.leave()
	found, err := g.refresh(ctx)
	cluster, _ := g.cluster.Watch()
	if err != nil || found != nil || !mayClaim(cluster) {
		return
	}
	err = g.claim(ctx, newRecord(cluster, "", "clients add blocks"))
	if err != nil && !errors.Is(err, objects.ErrExists) {
		// The bucket stays without an owner, which holds nothing back. The metrics of the bucket count the failure.
		g.log.Debug("claiming the bucket failed", zap.Error(err))
		return
	}
	// Another cluster may have claimed the bucket at the same moment. If this read fails, the next check tells.
	_, _ = g.refresh(ctx)
}

// claim writes a record unless there is one, as far as the store can tell.
func (g *Guard) claim(ctx context.Context, r *record) error {
	content, err := r.encode()
	if err != nil {
		return err
	}
	if err := g.bucket.PutIfAbsent(ctx, RecordName, content); !errors.Is(err, objects.ErrUnsupported) {
		return err
	}
	return g.bucket.Put(ctx, RecordName, content)
}

// TakeOver makes the cluster the owner, whoever it was before. It returns what it does for the operator, or nothing if
// the cluster is the owner already.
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
	case found != nil && found.Mirror:
		step += ", in place of Pyroscope's metastore: that one must be stopped"
	case found != nil:
		step += fmt.Sprintf(", in place of cluster %s: that one stops deleting objects, and must get no more adds", found.ClusterID)
	}
	if dryRun {
		return step, nil
	}
	content, err := newRecord(cluster, actor, reason).encode()
	if err == nil {
		err = g.bucket.Put(ctx, RecordName, content)
	}
	if err == nil {
		found, err = g.refresh(ctx)
	}
	if err == nil && (found == nil || found.ClusterID != cluster.GetClusterId()) {
		err = errors.New("it was written, but reads back differently")
	}
	return step, err
}

func newRecord(c *clusterv1.Cluster, actor, reason string) *record {
	return &record{
		ClusterID: c.GetClusterId(), Since: time.Now().UTC().Truncate(time.Second),
		Actor: fault.Reportable(actor), Reason: fault.Reportable(reason), Predecessors: c.GetPredecessors(),
	}
}

// refresh reads the record and remembers the result. The caller has the turn.
func (g *Guard) refresh(ctx context.Context) (*record, error) {
	started := time.Now()
	found, err := read(ctx, g.bucket)
	cluster, _ := g.cluster.Watch()
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil && found == nil && g.owner != nil && slices.Contains(g.owner.Predecessors, cluster.GetClusterId()) {
		// A record that was deleted must not hand the bucket back to a superseded cluster. The successor writes it again.
		found = g.owner
	}
	g.err = err
	switch {
	case err == nil:
		g.owner, g.readAt = found, started
	case errors.Is(err, errDamaged):
		// Somebody has changed the record, so the last read is out of date.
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

// Collectors returns the metrics of whichever guard the function returns.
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
