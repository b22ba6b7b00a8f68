package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// Finish takes over from a running mirror, and keeps copying until the source's clients have left. Then it verifies the target and
// makes the target the bucket's owner. It returns a text that tells the operator what to do next. It can be run again after an
// error. The text is empty if the switch was complete already.
func (m *Mirror) Finish(ctx context.Context) (next string, err error) {
	err = m.start(ctx, true)
	if errors.Is(err, errFinished) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	if !m.toSkerry() {
		err = m.following(ctx, func(ctx context.Context) error {
			if _, err := m.verify(ctx); err != nil {
				return err
			}
			if err := m.checkRewritten(ctx); err != nil { // Nodes of 0.8.0 accept the deletion of a tenant meanwhile.
				return err
			}
			return m.state.update(ctx, func(r *stateRecord) { r.Finished = true })
		})
		return "Pyroscope's metastore has all blocks, and now owns the bucket: connect the compaction-workers to that metastore, " +
			"and stop Skerry", err
	}
	if err := m.following(ctx, m.awaitStop); err != nil {
		return "", err
	}
	if err := m.checkStopped(ctx); err != nil {
		return "", err
	}
	if err := m.addLastSegments(ctx); err != nil {
		return "", err
	}
	if err := m.recordLeftBehind(ctx); err != nil {
		return "", err
	}
	if deleted := slices.DeleteFunc(m.deleted.tenants(), func(t string) bool { return !m.deletedSinceStart(t) }); len(deleted) > 0 {
		m.notef("deleted in Skerry: %.200q; the old metastore may have compacted across the deletion; check each, as in: %s",
			deleted, shell.Command("tenants deletions ?", deleted[0]))
	}
	if err := m.takeOver(ctx); err != nil {
		return "", err
	}
	return "Skerry has all blocks, and now owns the bucket: connect the compaction-workers to Skerry; " +
		"a day later, list the objects that the old metastore has orphaned: skerry check objects -leftovers", nil
}

// checkStopped checks, after the old metastore has stopped, that the verification still holds. That metastore may have kept running
// for a long time after the verification, and can no longer be queried. But it cannot have compacted or deleted anything unless a
// worker has written an object, so the bucket is checked for new objects.
func (m *Mirror) checkStopped(ctx context.Context) error {
	if err := m.checkSkerry(ctx); err != nil {
		return err
	}
	verified := m.state.get().Verified
	m.notef("the old metastore has stopped: checking that no worker has compacted since the verification of %s", verified.UTC().Format(time.RFC3339))
	since, err := m.state.bucketTime(ctx, verified)
	if err != nil {
		return err
	}
	for entry, err := range m.options.Bucket.List(ctx, objects.ListOptions{Prefix: blockobject.BlockPrefix}) {
		if err != nil {
			return err
		}
		if _, isBlock := blockobject.Parse(entry.Name); isBlock && !entry.Modified.Before(since) {
			m.state.setIncomplete(true)
			return errors.Join(fmt.Errorf("the verification of %s no longer holds, because a compaction-worker has written %s since: "+
				"stop the workers, start the old metastore again, and repeat this command; if that metastore is lost, see docs/switching.md",
				verified.UTC().Format(time.RFC3339), entry.Name), m.state.confirm(ctx))
		}
	}
	return nil
}

// activity returns when the source last got a segment, and when it last got a compaction result.
func (m *Mirror) activity() (segment, result time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastSegment, m.lastResult
}

// awaitQuiet waits until the source has had no new block for Options.Quiet. The quiet period counts only up to the start of the last
// successful pass over the newest blocks, because the mirror does not know what has happened since.
func (m *Mirror) awaitQuiet(ctx context.Context, since time.Time) error {
	var noted time.Time
	for {
		segment, result := m.activity()
		current := time.Now().Add(-m.Lag())
		quiet := m.options.Quiet
		reason := ""
		switch {
		case !result.IsZero() && current.Sub(result) < quiet:
			reason = "compaction-workers are still connected to " + m.source.name + ": stop them"
		case !segment.IsZero() && current.Sub(segment) < quiet:
			reason = "segment-writers still add blocks to " + m.source.name + ": connect them to " + m.target.name
		case current.Sub(since) < quiet:
			reason = fmt.Sprintf("the command continues once %s has received no new block for %s", m.source, quiet)
		default:
			return nil
		}
		if time.Since(noted) > min(quiet, progressInterval) {
			noted = time.Now()
			m.notef("waiting: %s", reason)
		}
		if err := sleep(ctx, m.options.Interval); err != nil {
			return err
		}
	}
}

// verify repeats full passes that compare all metadata, until the source does not change during one. It returns a time since which
// the source has certainly not compacted.
func (m *Mirror) verify(ctx context.Context) (time.Time, error) {
	for since := time.Now(); ; {
		if err := m.awaitQuiet(ctx, since); err != nil {
			return time.Time{}, err
		}
		started, before := time.Now(), m.Totals()
		if m.toSkerry() {
			// Add the segments of all dead letters to Skerry now. Otherwise the old metastore could recover a dead letter after this
			// pass. Skerry could then miss that segment, because the final scan of the bucket covers only recent segments, and a
			// dead letter may be of any age.
			if err := m.addLettered(ctx); err != nil {
				return time.Time{}, err
			}
		}
		p, err := m.completePass(ctx, true)
		if err = cmp.Or(err, m.unexplained); err != nil {
			return time.Time{}, err
		}
		if rejected := m.Totals().Rejected - before.Rejected; rejected > 0 {
			return time.Time{}, fmt.Errorf("%s did not accept some blocks of the source, as listed above: fix the cause, and run the command again", m.target)
		}
		// Date the verification half of Options.Quiet before this pass, as a margin for a writer that is slow to write its dead letter. The
		// other half of the quiet period is the margin for clock skew.
		verified := started.Add(-m.options.Quiet / 2)
		inBucket, err := m.state.bucketTime(ctx, verified.Add(-bucketClockError))
		if err != nil {
			return time.Time{}, err
		}
		// New segments in Pyroscope's metastore do not count as a change of the source, because that metastore may recover dead
		// letters until it stops. If Skerry is the source, new segments do count, because Skerry recovers no dead letters during a
		// mirror.
		switch segment, result := m.activity(); {
		case m.toSkerry() && !p.lastWritten.Before(inBucket):
			m.notef("waiting: a compaction-worker has just written an object: stop all workers")
			since = time.Now()
		case result.Before(started) && (m.toSkerry() || segment.Before(started)) && p.undecided == 0:
			return verified, nil
		}
	}
}

// bucketClockError is the uncertainty of a time that is converted to the bucket's clock. It arises because stores report whole seconds.
const bucketClockError = 2 * time.Second

// awaitStop verifies the target, and waits until the operator has stopped the old metastore.
func (m *Mirror) awaitStop(ctx context.Context) error {
	for {
		if m.state.get().Verified.IsZero() || !m.source.stopped(ctx) {
			if !m.state.get().Verified.IsZero() {
				m.notef("the old metastore still runs, so the verification is repeated: do not stop it yet")
			}
			if err := m.setVerified(ctx, time.Time{}); err != nil {
				return err
			}
			verified, err := m.verifyRunning(ctx)
			if err != nil {
				return err
			}
			if err := m.setVerified(ctx, verified); err != nil {
				return err
			}
			m.noteUnfinishedDeletions(ctx)
			m.notef("verified: Skerry has every block of the old metastore; stop all replicas of the old metastore now")
		}
		stopped, err := m.watchStop(ctx)
		if err != nil || stopped {
			return err
		}
	}
}

// verifyRunning is like verify, but fails if the old metastore has stopped. The verification would otherwise wait for ever.
func (m *Mirror) verifyRunning(ctx context.Context) (time.Time, error) {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		for sleep(ctx, m.options.Quiet) == nil {
			if m.Lag() > m.options.Quiet && m.source.stopped(ctx) {
				cancel(errors.New("the old metastore has stopped before the verification was complete: start it again, without workers, " +
					"and repeat this command; if that metastore is lost, see docs/switching.md"))
			}
		}
	})
	verified, err := m.verify(ctx)
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
	}
	return verified, err
}

func (m *Mirror) setVerified(ctx context.Context, at time.Time) error {
	m.mu.Lock()
	m.awaitingStop = !at.IsZero()
	m.mu.Unlock()
	if m.state.get().Verified.Equal(at) {
		return nil
	}
	return m.state.update(ctx, func(r *stateRecord) { r.Verified = at })
}

// watchStop waits until the source has been stopped for Options.Quiet. It returns false if the source compacts again.
func (m *Mirror) watchStop(ctx context.Context) (bool, error) {
	lastAlive, lastPass := time.Now(), time.Now()
	for time.Since(lastAlive) < m.options.Quiet {
		if err := sleep(ctx, m.options.Interval); err != nil {
			return false, err
		}
		if !m.source.stopped(ctx) {
			if time.Since(lastPass) > m.options.FullInterval {
				// The pass fails if the operator stops the source meanwhile.
				if _, err := m.fullPass(ctx, false); isFatal(err) {
					return false, err
				}
				lastPass = time.Now()
			}
			lastAlive = time.Now()
		}
		if _, result := m.activity(); result.After(m.state.get().Verified) {
			m.notef("the old metastore has compacted again: do not stop it yet")
			return false, m.setVerified(ctx, time.Time{})
		}
	}
	return true, ctx.Err()
}

// takeOver ends the mirror by making Skerry the bucket's owner. The change of the owner record is the commit point, because the
// nodes keep compaction suspended until then.
func (m *Mirror) takeOver(ctx context.Context) error {
	if err := m.control(ctx, &adminv1.ControlCompactionRequest{Action: nodev1.ControlCompactionRequest_ACTION_RESUME}); err != nil {
		return fmt.Errorf("resume compaction: %w", err)
	}
	_, err := m.skerry.admin.Operate(ctx, &adminv1.OperateRequest{Operation: &nodev1.OperateRequest{
		RequestId: []byte(rand.Text()[:16]), Actor: "skerry mirror finish", Reason: "the migration from Pyroscope's metastore is complete",
		Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}},
		Afresh: true, // The index is verified, so objects that it lacks are the old metastore's leftovers.
	}})
	if err != nil {
		return fmt.Errorf("take over the bucket: %w", err)
	}
	return nil
}
