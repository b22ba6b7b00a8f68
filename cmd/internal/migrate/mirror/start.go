package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
	"uuid"

	"github.com/skerrydb/skerry/proto/blockobject"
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
	stateContent, err := readJSON(ctx, m.options.Bucket, stateName, &record)
	if err != nil {
		return err
	}
	record.Finished = record.Finished || (owner.Finished && owner.ClusterID == record.ID)
	same := record.Cluster == cluster && record.ToSkerry == m.toSkerry()
	if ownerContent == nil && same && !record.Finished {
		// The owner record may have vanished while no mirror ran. If the nodes remember it, the next write of the state restores it.
		holding, _, err := m.holders(ctx, record.ID)
		if err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
		if len(holding) > 0 {
			owner = newOwnerRecord(record.ID)
		}
	}
	inForce := owner.Mirror && !owner.Released && owner.ClusterID == record.ID && !record.Finished
	finished := record.Finished || owner.ClusterID == cluster && !record.Verified.IsZero()
	switch {
	case inForce && record.Cluster != cluster:
		return fmt.Errorf("the bucket is reserved by a mirror for another Skerry cluster, %s; if that cluster is permanently stopped, "+
			"delete %s; nothing was changed",
			record.Cluster, ownerName)
	case inForce && !same:
		return errors.New("-from and -to are swapped: the active mirror copies in the other direction; nothing was changed")
	case inForce:
		err = m.resume(ctx, record, owner, finishing)
	case finishing && same && finished:
		return errFinished
	case finishing:
		return fmt.Errorf("no mirror is active in %s; nothing was changed; to start a mirror, run: skerry mirror", m.options.Bucket)
	case ownerContent != nil && !owner.Mirror && owner.ClusterID != cluster:
		return fmt.Errorf("another Skerry cluster, %s, owns the bucket; if that cluster is permanently stopped, delete %s; nothing was changed",
			owner.ClusterID, ownerName)
	default:
		err = m.begin(ctx, cluster, earlier{owner: ownerContent, state: stateContent})
		if err != nil && owner.Mirror && !owner.Released && !owner.Finished && owner.ClusterID != record.ID {
			// Without its list of segments, a mirror would leave compacted ones in the target.
			err = fmt.Errorf("the last mirror cannot continue, because %s was deleted or overwritten while it did not run: "+
				"start anew with an empty target: %w", stateName, err)
		}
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

// begin starts a new mirror. If the nodes do not confirm that they have suspended their work on the bucket, it restores the
// earlier owner record.
func (m *Mirror) begin(ctx context.Context, cluster string, was earlier) (err error) {
	if was.remembered, err = m.rememberedOwner(ctx); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	record := stateRecord{ID: uuid.New().String(), Started: time.Now(), Cluster: cluster, ToSkerry: m.toSkerry()}
	owner := newOwnerRecord(record.ID)
	if !m.toSkerry() {
		if record.ShardLimits, err = m.readShardLimits(ctx); err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
	}
	m.state = m.newState(record, owner, false)
	if err := m.checkNew(ctx); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := m.state.claim(ctx); err != nil {
		return err
	}
	err = writeJSON(ctx, m.options.Bucket, ownerName, &owner)
	if err == nil {
		err = m.awaitHold(ctx, record.ID)
	}
	if err == nil {
		err = m.checkRewritten(ctx) // check again: only now do the nodes refuse new deletions
	}
	if err == nil || isFatal(err) {
		return err // undo nothing after a fatal error: the state object and the owner record belong to another mirror
	}
	undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if undone := m.withdraw(undo, record.ID, was); undone != nil {
		return fmt.Errorf("%w; undoing the start also failed, so %s may still name the mirror as the bucket's owner: %w", err, ownerName, undone)
	}
	return fmt.Errorf("%w; nothing was changed", err)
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
		return fmt.Errorf("the source %s lists no tenant, so there is nothing to copy: are -from and -to swapped? "+
			"A new Pyroscope lists a tenant only after its first compaction, so try again in a few minutes", m.source)
	}
	if err := cmp.Or(m.checkEarlierDeletions(ctx), m.checkRewritten(ctx)); err != nil {
		return err
	}
	m.noteUnfinishedDeletions(ctx)
	for _, prefix := range []string{blockobject.SegmentPrefix, blockobject.BlockPrefix} {
		for _, err := range m.options.Bucket.List(ctx, objects.ListOptions{Prefix: prefix}) {
			return err
		}
	}
	return fmt.Errorf("%s has no blocks: check the -storage settings", m.options.Bucket)
}

// resume continues the mirror that owns the bucket.
func (m *Mirror) resume(ctx context.Context, record stateRecord, owner ownerRecord, finishing bool) error {
	running := record.Holder != ""
	if running && (!finishing || record.Finishing) {
		m.notef("the last mirror did not stop cleanly: waiting %s to see whether it still runs", leaseWatch)
		if err := m.awaitSilence(ctx, &record); err != nil {
			return err
		}
		running = false
	}
	if record.Started.IsZero() {
		// The state is from release 0.1.0, which verified only ids and did not record whether its copy was complete. So verify again.
		record.Started, record.Verified, owner.Incomplete = owner.Since, time.Time{}, true
	}
	// An interrupted "skerry mirror finish" must be able to continue without the old metastore, because the operator was told to
	// stop that metastore.
	sourceMayBeGone := finishing && m.toSkerry() && !record.Verified.IsZero()
	if !sourceMayBeGone {
		record.Verified = time.Time{}
	}
	m.state = m.newState(record, owner, finishing)
	if !sourceMayBeGone {
		for _, check := range []func(context.Context) error{m.checkSides, m.checkWitnesses, m.checkEarlierDeletions} {
			if err := check(ctx); err != nil {
				return err
			}
		}
	}
	if err := m.awaitGap(ctx, running); err != nil {
		return err
	}
	if err := m.state.takeOver(ctx); err != nil {
		return err
	}
	if running && !m.toSkerry() {
		// Wait until the running mirror notices the takeover, because two mirrors could add a block twice to Pyroscope's
		// metastore.
		if err := sleep(ctx, renewal+writeInterval); err != nil {
			return err
		}
	}
	return m.awaitHold(ctx, record.ID)
}

// awaitGap delays this process's first write of the state object, so that it does not collide with a write of the previous mirror.
// If that mirror still runs, awaitGap waits until halfway between two of its writes.
func (m *Mirror) awaitGap(ctx context.Context, running bool) error {
	if !running {
		return sleep(ctx, writeInterval)
	}
	var first, now stateRecord
	_, err := readJSON(ctx, m.options.Bucket, stateName, &first)
	for started := time.Now(); err == nil && now.Writes <= first.Writes && time.Since(started) < leaseWatch; {
		if err = sleep(ctx, writeInterval/8); err == nil {
			_, err = readJSON(ctx, m.options.Bucket, stateName, &now)
		}
	}
	return errors.Join(err, sleep(ctx, writeInterval/2))
}

// awaitSilence fails if another mirror is still renewing its lease. If that mirror stops cleanly meanwhile, awaitSilence replaces
// the given record with the last one that the mirror wrote.
func (m *Mirror) awaitSilence(ctx context.Context, record *stateRecord) error {
	for started := time.Now(); time.Since(started) < leaseWatch; {
		if err := sleep(ctx, writeInterval/4); err != nil {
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
