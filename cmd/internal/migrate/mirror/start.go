package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
	"github.com/skerrydb/skerry/storage/objects"
)

// errFinished means that the switch to the other metastore is already complete.
var errFinished = errors.New("this mirror is finished already")

// start checks both sides, reserves the bucket or resumes an earlier run, and stops Skerry's compaction.
func (m *Mirror) start(ctx context.Context, finishing bool) error {
	cluster, err := m.identify(ctx)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	var owner ownerRecord
	var record stateRecord
	ownerContent, err := readJSON(ctx, m.options.Bucket, ownerName, &owner)
	if err != nil {
		return err
	}
	if _, err := readJSON(ctx, m.options.Bucket, stateName, &record); err != nil {
		return err
	}
	same := record.Cluster == cluster && record.ToSkerry == m.toSkerry()
	inForce := owner.Mirror && owner.ClusterID == record.ID && !record.Finished
	finished := record.Finished || owner.ClusterID == cluster && !record.Verified.IsZero()
	switch {
	case inForce && record.Cluster != cluster:
		return fmt.Errorf("the bucket is reserved by a mirror for another Skerry cluster, %s; if that cluster is permanently stopped, "+
			"delete %s; nothing was changed",
			record.Cluster, ownerName)
	case inForce && !same:
		return errors.New("-from and -to are swapped: the active mirror copies in the other direction; nothing was changed")
	case inForce:
		err = m.resume(ctx, record, finishing)
	case finishing && same && finished:
		return errFinished
	case finishing:
		return fmt.Errorf("no mirror is active in %s; nothing was changed; to start a mirror, run: skerry mirror", m.options.Bucket)
	case ownerContent != nil && !owner.Mirror && owner.ClusterID != cluster:
		return fmt.Errorf("another Skerry cluster, %s, owns the bucket; if that cluster is permanently stopped, delete %s; nothing was changed",
			owner.ClusterID, ownerName)
	default:
		err = m.begin(ctx, cluster, ownerContent)
	}
	if err != nil {
		return err
	}
	if err := m.stopCompaction(ctx); err != nil {
		m.state.release(ctx)
		return fmt.Errorf("cannot stop Skerry's compaction: %w; run the command again", err)
	}
	m.notef("mirroring %s to %s; Skerry runs no compaction or retention, and does not modify the bucket", m.source, m.target)
	return nil
}

// identify finds out which side is Skerry, and returns the id of that cluster.
func (m *Mirror) identify(ctx context.Context) (string, error) {
	var cluster *clusterv1.Cluster
	var failures []error
	for _, side := range []*Side{m.source, m.target} {
		response, err := side.admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
		switch {
		case err == nil && cluster != nil:
			return "", errors.New("-from and -to are both Skerry: one of them must be Pyroscope's own metastore; to copy a Skerry cluster, restore its backup")
		case err == nil:
			m.skerry, cluster = side, response.GetState().GetMap().GetCluster()
		case status.Code(err) != codes.Unimplemented:
			failures = append(failures, err)
			fallthrough
		default:
			m.stock = side
		}
	}
	switch {
	case cluster == nil && len(failures) > 0:
		return "", fmt.Errorf("neither side answers as Skerry: %w", errors.Join(failures...))
	case cluster == nil:
		return "", errors.New("neither -from nor -to is Skerry: one of them must be a Skerry router or node")
	case !cluster.Supports(clusterv1.FeatureForgetBlocks):
		return "", errors.New("the Skerry cluster has an old data format: run skerry upgrade finalize")
	case cluster.GetRestoration().Open():
		return "", errors.New("the Skerry cluster was restored and has not caught up with the bucket: run skerry rebuild")
	}
	return cluster.GetClusterId(), nil
}

// begin starts a new mirror. If the nodes do not confirm that they have suspended their work on the bucket, it restores the
// earlier owner record.
func (m *Mirror) begin(ctx context.Context, cluster string, earlierOwner []byte) error {
	record := stateRecord{ID: uuid.NewString(), Cluster: cluster, ToSkerry: m.toSkerry()}
	m.state = m.newState(record, false)
	if err := m.checkNew(ctx); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := m.state.write(ctx); err != nil {
		return err
	}
	owner := ownerRecord{ClusterID: record.ID, Since: time.Now().UTC().Truncate(time.Second), Reason: "skerry mirror", Mirror: true}
	err := writeJSON(ctx, m.options.Bucket, ownerName, &owner)
	if err == nil {
		err = m.awaitHold(ctx, record.ID)
	}
	if err == nil || isFatal(err) {
		return err // undo nothing after a fatal error: the state object and the owner record belong to another mirror
	}
	undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if undone := errors.Join(m.putBack(undo, ownerName, earlierOwner), m.putBack(undo, stateName, nil)); undone != nil {
		return fmt.Errorf("%w; undoing the start also failed, so %s may still name the mirror as the bucket's owner: %w", err, ownerName, undone)
	}
	return fmt.Errorf("%w; nothing was changed", err)
}

// putBack restores an object to its earlier content. If content is nil, it deletes the object.
func (m *Mirror) putBack(ctx context.Context, name string, content []byte) error {
	if content != nil {
		return m.options.Bucket.Put(ctx, name, content)
	}
	err := m.options.Bucket.Delete(ctx, name)
	if errors.Is(err, objects.ErrNotFound) {
		return nil
	}
	return err
}

// checkNew requires a source with data, an empty target, and a bucket with blocks.
func (m *Mirror) checkNew(ctx context.Context) error {
	if err := m.checkStock(ctx); err != nil {
		return err
	}
	tenants, err := m.target.listTenants(ctx)
	if err != nil {
		return err
	}
	if len(tenants) > 0 {
		return fmt.Errorf("the target %s already has data (for example of tenant %q), but a new mirror needs an empty target: "+
			"are -from and -to swapped?", m.target, tenants[0])
	}
	tenants, err = m.source.listTenants(ctx)
	if err != nil {
		return err
	}
	if len(tenants) == 0 {
		return fmt.Errorf("the source %s lists no tenant, so there is nothing to copy: are -from and -to swapped?", m.source)
	}
	for _, prefix := range []string{blockobject.SegmentPrefix, blockobject.BlockPrefix} {
		for _, err := range m.options.Bucket.List(ctx, objects.ListOptions{Prefix: prefix}) {
			return err
		}
	}
	return fmt.Errorf("%s has no blocks: check the -storage settings", m.options.Bucket)
}

// checkStock returns a fatal error if the Raft index of Pyroscope's metastore has decreased. Such a metastore has lost its
// volumes or is a different one, and would report every block as gone.
func (m *Mirror) checkStock(ctx context.Context) error {
	before := m.state.commitIndex(0)
	response, err := m.stock.raft.ReadIndex(ctx, &raftnode.ReadIndexRequest{})
	if err != nil {
		return fmt.Errorf("%w; is Pyroscope's metastore running, and is its leader among the addresses in -from or -to?", err)
	}
	if response.GetCommitIndex() < before {
		return fatalf("the metastore at %s has lost its data or is a different metastore: its Raft index is %d, but was %d before; "+
			"no block was removed from Skerry",
			m.stock, response.GetCommitIndex(), before)
	}
	m.state.commitIndex(response.GetCommitIndex())
	return nil
}

// resume continues the mirror that owns the bucket.
func (m *Mirror) resume(ctx context.Context, record stateRecord, finishing bool) error {
	running := record.Holder != ""
	if running && (!finishing || record.Finishing) {
		m.notef("the last mirror did not stop cleanly: waiting %s to see whether it still runs", leaseWatch)
		if err := m.awaitSilence(ctx, &record); err != nil {
			return err
		}
		running = false
	}
	// An interrupted "skerry mirror finish" must be able to continue without the old metastore, because the operator was told to
	// stop that metastore.
	sourceMayBeGone := finishing && m.toSkerry() && !record.Verified.IsZero()
	if !sourceMayBeGone {
		record.Verified = time.Time{}
	}
	m.state = m.newState(record, finishing)
	if !sourceMayBeGone {
		if err := m.checkStock(ctx); err != nil {
			return err
		}
	}
	if err := m.state.write(ctx); err != nil {
		return err
	}
	if running && !m.toSkerry() {
		// Wait until the running mirror notices the takeover, because two mirrors could add a block twice to Pyroscope's
		// metastore.
		if err := sleep(ctx, 2*renewal); err != nil {
			return err
		}
	}
	return m.awaitHold(ctx, record.ID)
}

// awaitSilence fails if another mirror is still renewing its lease. If that mirror stops cleanly meanwhile, awaitSilence replaces
// the given record with the last one that the mirror wrote.
func (m *Mirror) awaitSilence(ctx context.Context, record *stateRecord) error {
	for started := time.Now(); time.Since(started) < leaseWatch; {
		if err := sleep(ctx, renewal/4); err != nil {
			return err
		}
		var now stateRecord
		if _, err := readJSON(ctx, m.options.Bucket, stateName, &now); err != nil {
			return err
		}
		if now.ID == record.ID && now.Holder == "" {
			*record = now
			return nil
		}
		if now.Holder != record.Holder || now.Writes != record.Writes {
			return errors.New("another mirror is running: stop it first; nothing was changed")
		}
	}
	return nil
}
