// Package recorder writes the bucket's records of deletions, removals and restores, and keeps them in line with the
// groups that the node leads. Package records has their format and their rules.
package recorder

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/objects"
)

// writeTimeout bounds the requests for one record, so that a caller learns the bucket's error before its own deadline.
const writeTimeout = 3 * time.Second

// writesAtOnce is the number of records that a takeover checks or writes in parallel.
const writesAtOnce = 32

// Options holds the settings and dependencies of a Recorder.
type Options struct {
	Groups  groups.Groups
	Cluster *cluster.Cluster
	Bucket  *owner.Bucket
	// Interval is the time between two searches for deletions without a record.
	Interval time.Duration
	// StateOf asks the cluster about a recorded deletion whose data a led group serves.
	StateOf func(context.Context, records.Deletion) *nodev1.UnappliedState
}

// Recorder writes records. It writes nothing unless the node has a bucket that its cluster owns.
type Recorder struct {
	options Options
	log     *zap.Logger
	wake    chan struct{}
	// checked holds the version of each group's deletions that was compared with the last listing. Only Run uses it.
	checked map[*raft.Replica]uint64
	// listings counts the listings. Only Run uses it.
	listings uint32
	// eager is the number of listings that still follow the last change at the shortest interval, if it is positive.
	eager atomic.Int64
	check atomic.Pointer[records.Check]

	mu sync.Mutex
	// known holds the records of the last listing, and those that this node has written since.
	known records.Set
	// complete is true for the led groups whose deletions all have a record. failure is why others have none, and
	// lacksRoom is set if that may be a full bucket.
	complete  map[uint64]bool
	failure   error
	lacksRoom bool
	// unreadable is why a restore could not read the records. unapplied holds the recorded deletions whose data the led
	// groups serve, by the id of their record.
	unreadable error
	unapplied  map[string]unappliedDeletion
}

type unappliedDeletion struct {
	records.Deletion
	state *nodev1.UnappliedState
}

// New returns a Recorder. The caller must run it once the node has a bucket.
func New(options Options, log *zap.Logger) *Recorder {
	return &Recorder{
		options: options, log: log, wake: make(chan struct{}, 1),
		checked: map[*raft.Replica]uint64{}, known: records.Set{}, complete: map[uint64]bool{},
	}
}

func (r *Recorder) cluster() *clusterv1.Cluster {
	c, _ := r.options.Cluster.Watch()
	return c
}

func (r *Recorder) lookUp(id string) (records.Record, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	record, found := r.known[id]
	return record, found
}

// asOwner calls write if the cluster owns the node's bucket. Otherwise its error may be an owner.NotOwned.
func (r *Recorder) asOwner(ctx context.Context, write func(context.Context, objects.Bucket) error) error {
	r.eager.Store(eagerListings)
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	store, err := r.options.Bucket.Owned(ctx)
	if err != nil {
		return err
	}
	return write(ctx, store)
}

// create writes a new record of this cluster.
func (r *Recorder) create(ctx context.Context, store objects.Bucket, record records.Record) error {
	record.Cluster = r.cluster().GetClusterId()
	record.Written = time.Now().UTC()
	return r.put(ctx, store, record.ID(), record)
}

func (r *Recorder) put(ctx context.Context, store objects.Bucket, id string, record records.Record) error {
	if err := records.Put(ctx, store, id, record); err != nil {
		return err
	}
	r.remember(id, record)
	return nil
}

func (r *Recorder) remember(id string, record records.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known[id] = record
}

// Deleted records a deletion that a group has applied, and who has ordered it. A repeated order changes no receipt.
func (r *Recorder) Deleted(ctx context.Context, deletion records.Deletion, by string) error {
	record := records.Record{Deletion: &deletion, By: by}
	return r.asOwner(ctx, func(ctx context.Context, store objects.Bucket) error {
		if known, _ := r.lookUp(record.ID()); known.By != "" && known.LeftOut == "" {
			return r.put(ctx, store, record.ID(), known)
		}
		return r.create(ctx, store, record)
	})
}

// ensure writes the record of a deletion unless the bucket has a valid one, which may name who has ordered it.
func (r *Recorder) ensure(ctx context.Context, deletion records.Deletion) error {
	record := records.Record{Cluster: r.cluster().GetClusterId(), Written: time.Now().UTC(), Deletion: &deletion}
	limited, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	found, err := records.Get(limited, r.options.Bucket.Store(), record.ID())
	if err == nil && found.Deletion != nil && found.LeftOut == "" {
		r.remember(record.ID(), found)
		return nil
	}
	write := records.Create
	if err == nil {
		write = records.Put
	}
	return r.asOwner(ctx, func(ctx context.Context, store objects.Bucket) error {
		err := write(ctx, store, record.ID(), record)
		if err == nil {
			r.remember(record.ID(), record)
		}
		return err
	})
}

// WriteAll returns once each deletion that a group has applied has its record, or if the node must write none.
func (r *Recorder) WriteAll(ctx context.Context, g *raft.Replica) error {
	unknown := map[records.Deletion]bool{}
	_, err := g.Read(ctx, statemachine.Inspect{Fn: func(v statemachine.View) error { return r.addUnrecorded(v, unknown) }})
	if err != nil || r.options.Bucket.Store() == nil {
		return err
	}
	var writes errgroup.Group
	writes.SetLimit(writesAtOnce)
	for deletion := range unknown {
		writes.Go(func() error {
			err := r.ensure(ctx, deletion)
			if _, skipped := errors.AsType[owner.NotOwned](err); skipped {
				return nil
			}
			return err
		})
	}
	return writes.Wait()
}

// addUnrecorded adds the group's deletions of which the node knows no valid record to a set.
func (r *Recorder) addUnrecorded(v statemachine.View, set map[records.Deletion]bool) error {
	all, err := v.TenantDeletions()
	for _, d := range all {
		deletion := records.DeletionOf(d.Message())
		if record, _ := r.lookUp(records.Record{Deletion: &deletion}.ID()); record.Deletion == nil || record.LeftOut != "" {
			set[deletion] = true
		}
	}
	return err
}

// Removing records that a listed block is about to be removed.
func (r *Recorder) Removing(ctx context.Context, block *metastorev1.BlockMeta, cause nodev1.RemovalCause, keepsObject bool) error {
	id, err := metastorev1.ParseID(block.GetId())
	if err != nil {
		return err
	}
	name := blockobject.Of(block.TenantName(), block.GetShard(), block.GetCompactionLevel(), id).Name()
	return r.asOwner(ctx, func(ctx context.Context, store objects.Bucket) error {
		object, err := store.Attributes(ctx, name)
		if errors.Is(err, objects.ErrUnreadable) {
			object.Size, err = int64(block.GetSize()), nil
		}
		if err != nil && !errors.Is(err, objects.ErrNotFound) && !errors.Is(err, objects.ErrName) {
			return err
		}
		return r.create(ctx, store, records.Record{Removal: &records.Removal{
			Tenant: block.TenantName(), Shard: block.GetShard(), Block: block.GetId(), Object: name,
			ObjectBytes: object.Size, ObjectKept: keepsObject && err == nil,
			Duplicate:   cause == nodev1.RemovalCause_REMOVAL_CAUSE_DUPLICATE,
			Overlapping: cause == nodev1.RemovalCause_REMOVAL_CAUSE_OVERLAPPING,
		}})
	})
}

// Listed ends the record of a block's removal, because the index has the block. It makes no request unless the node knows
// such a record. If it fails, or does not know the record yet, a later review ends it.
func (r *Recorder) Listed(ctx context.Context, tenant string, shard uint32, block string) {
	r.mu.Lock()
	none := len(r.known) == 0
	r.mu.Unlock()
	if none { // Each added block comes here, and the ID is dear.
		return
	}
	id := records.Record{Removal: &records.Removal{Tenant: tenant, Shard: shard, Block: block}}.ID()
	if record, found := r.lookUp(id); found && record.LeftOut == "" {
		r.warn(ctx, r.end(ctx, id))
	}
}

func (r *Recorder) end(ctx context.Context, id string) error {
	return r.asOwner(ctx, func(ctx context.Context, store objects.Bucket) error {
		if err := store.Delete(ctx, records.Name(id)); err != nil && !errors.Is(err, objects.ErrNotFound) {
			return err
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.known, id)
		return nil
	})
}

// Origin records the restore or the rebuild that has filled the cluster, if there was one. Call it only once a restore
// is complete. If it fails, a later review writes the record.
func (r *Recorder) Origin(ctx context.Context) {
	c := r.cluster()
	from := c.GetRestoration()
	filled := from != nil || r.options.Bucket.State().GetRebuilt()
	if !filled || (from.GetClusterId() == c.GetClusterId() && !from.GetOutdated()) {
		return
	}
	restore := &records.Restore{Backup: from.GetBackupId(), Place: from.GetPlace(), Outdated: from.GetOutdated()}
	record := records.Record{Cluster: c.GetClusterId(), Restore: restore}
	if known, found := r.lookUp(record.ID()); found && known.Damage == nil {
		return
	}
	r.warn(ctx, r.asOwner(ctx, func(ctx context.Context, store objects.Bucket) error {
		if restore.Outdated {
			restore.Resumed = r.options.Bucket.MarkedSince()
		}
		return r.create(ctx, store, record)
	}))
}

func (r *Recorder) warn(ctx context.Context, err error) {
	if _, skipped := errors.AsType[owner.NotOwned](err); err != nil && !skipped && ctx.Err() == nil {
		r.log.Warn("the bucket's records cannot be brought up to date, will try again", zap.Error(err))
	}
}

// read returns the record that an operator's request names.
func (r *Recorder) read(ctx context.Context, id string) (records.Record, error) {
	store := r.options.Bucket.Store()
	if store == nil {
		return records.Record{}, fmt.Errorf("%w: node %s has no bucket, so it cannot read %.80q: start all nodes with the -storage settings",
			fault.ErrUnwise, r.options.Cluster.ID(), records.Name(id))
	}
	record, err := records.Get(ctx, store, id)
	if err != nil {
		return record, fmt.Errorf("%w: node %s cannot read %.80q in %s: %v; run skerry check bucket with the node's settings",
			fault.ErrUnwise, r.options.Cluster.ID(), records.Name(id), store, err)
	}
	return record, nil
}

// Deletion returns the deletion of a record. Callers name a record instead of a cutoff, so that a router without
// -tenants.allow-delete can only repeat a deletion.
func (r *Recorder) Deletion(ctx context.Context, id string) (*raftlogv1.DeletedService, error) {
	record, err := r.read(ctx, id)
	if err != nil {
		return nil, err
	}
	d := record.Deletion
	if d == nil || record.LeftOut != "" {
		return nil, fmt.Errorf("%w: %s is corrupt, was left out, or is not the record of a deletion", fault.ErrBadRequest, records.Name(id))
	}
	return d.Message(), nil
}

// LeaveOut marks a record, so that it does not apply any more.
func (r *Recorder) LeaveOut(ctx context.Context, id, reason string) error {
	record, err := r.read(ctx, id)
	if err != nil {
		return err
	}
	store, err := r.options.Bucket.Owned(ctx)
	if err != nil {
		return fmt.Errorf("%w: only the bucket's owner can leave a record out, and %v: see skerry doctor", fault.ErrUnwise, err)
	}
	record.LeftOut = fault.Reportable(reason)
	record.Written = time.Now().UTC()
	record.Damage = nil
	r.eager.Store(eagerListings)
	r.mu.Lock()
	delete(r.unapplied, id)
	r.mu.Unlock()
	r.log.Info("leaving out a record of the bucket", zap.String("record", id), zap.String("reason", record.LeftOut))
	return r.put(ctx, store, id, record)
}
