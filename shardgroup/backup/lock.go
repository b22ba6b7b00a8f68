package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"regexp"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/storage/objects"
)

// The holder of a lock renews it by rewriting the lock object. If renewals keep failing, the holder gives up after lockLost. That
// is well before lockStale, the age at which other writers consider the lock stale.
const (
	lockRenewal = 5 * time.Second
	lockLost    = 30 * time.Second
	lockStale   = time.Minute
	// listingWait bounds the wait for a listing to show a new lock.
	listingWait = 10 * time.Second
)

// lockName matches what rand.Text returns.
var lockName = regexp.MustCompile(`^[A-Z2-7]{1,64}$`)

func locksOf(cluster string) string  { return cluster + "/locks/" }
func holderOf(cluster string) string { return cluster + "/holder" }

var errLockLost = fmt.Errorf("the backup lock could not be renewed for %s", lockLost)

// locked runs the given function while no other process writes or removes backups of the cluster. Deleting tables needs the lock
// too: a table that no manifest names looks unused, but may belong to a backup in progress.
func (s Store) locked(ctx context.Context, cluster string, progress Progress, do func(context.Context) error) error {
	folder, own := locksOf(cluster), rand.Text()
	release := func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockRenewal)
		defer cancel()
		_ = s.Bucket.Delete(ctx, folder+own) // if this fails, the lock expires by itself
	}
	defer release()
	for {
		alone, err := s.tryLock(ctx, cluster, own)
		if err != nil {
			return markFull(err)
		}
		if alone {
			break
		}
		release()
		own = rand.Text() // A deletion that has timed out must not remove the next lock.
		progress("waiting for another backup of the cluster to finish; the lock of a killed backup expires after a minute", 0, 0)
		if !retry.Pause(ctx, mathrand.N(2*time.Second)) {
			return ctx.Err()
		}
	}
	var renewing sync.WaitGroup
	defer renewing.Wait()
	held, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lost := time.AfterFunc(lockLost, func() { cancel(errLockLost) })
	defer lost.Stop()
	renewing.Go(func() {
		for retry.Pause(held, lockRenewal) {
			if s.Bucket.Put(held, folder+own, []byte("\n")) == nil {
				lost.Reset(lockLost)
			}
		}
	})
	err := do(held)
	if err != nil && errors.Is(context.Cause(held), errLockLost) {
		return errLockLost
	}
	return err
}

// tryLock writes its own lock before it looks for others, so of two competing writers at least one sees the other.
//
// That alone is not enough, because listings may lag. Each writer therefore also writes its lock's name to the "holder" object,
// which is read by name, and then waits until the listing shows its own lock. If that wait times out, any competitor has had time
// to overwrite "holder" as well. Only the writer whose name is in "holder" at the end proceeds.
//
// Older releases write neither the "holder" nor the "recent" object, so their locks and manifests can only be found by listing.
// Waiting for this writer's own lock covers them too, provided that objects appear in listings in the order in which they were
// written.
func (s Store) tryLock(ctx context.Context, cluster, own string) (alone bool, err error) {
	if err := s.Bucket.Put(ctx, locksOf(cluster)+own, []byte("\n")); err != nil {
		return false, fmt.Errorf("write to %s: %w", s.Place, err)
	}
	holder, err := s.holder(ctx, cluster)
	if err != nil {
		return false, err
	}
	if taken, err := s.takenBy(ctx, cluster, holder, own); taken || err != nil {
		return false, err
	}
	if err := s.Bucket.Put(ctx, holderOf(cluster), []byte(own)); err != nil {
		return false, fmt.Errorf("write to %s: %w", s.Place, err)
	}
	locks, err := s.awaitListed(ctx, cluster, own)
	if err != nil {
		return false, err
	}
	for name := range locks {
		if taken, err := s.takenBy(ctx, cluster, name, own); taken || err != nil {
			return false, err
		}
	}
	holder, err = s.holder(ctx, cluster)
	return holder == own, err
}

// holder returns the name of the most recent lock. The name is empty if there is no lock or if the "holder" object is damaged.
func (s Store) holder(ctx context.Context, cluster string) (string, error) {
	content, err := s.Bucket.Get(ctx, holderOf(cluster), objectMax)
	if err != nil && !errors.Is(err, objects.ErrNotFound) {
		return "", fmt.Errorf("read from %s: %w", s.Place, err)
	}
	return string(lockName.Find(content)), nil
}

// awaitListed lists the locks until the caller's own lock appears, for at most listingWait.
func (s Store) awaitListed(ctx context.Context, cluster, own string) (map[string]objects.Entry, error) {
	for began := time.Now(); ; {
		locks, err := s.below(ctx, locksOf(cluster))
		if _, listed := locks[own]; listed || err != nil || time.Since(began) > listingWait {
			return locks, err
		}
		if !retry.Pause(ctx, 250*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

// takenBy reports whether another writer's lock exists and is being renewed, and deletes that lock if it is stale. To find that
// lock's age, it compares the lock's timestamp with that of the caller's own lock, so only the object store's clock is involved. It
// reads both locks by name, because a listing may not show a recent renewal or release.
func (s Store) takenBy(ctx context.Context, cluster, other, own string) (bool, error) {
	if other == "" || other == own {
		return false, nil
	}
	theirs, err := s.Bucket.Attributes(ctx, locksOf(cluster)+other)
	if errors.Is(err, objects.ErrNotFound) {
		return false, nil
	}
	ours, ownErr := s.Bucket.Attributes(ctx, locksOf(cluster)+own)
	if err := cmp.Or(err, ownErr); err != nil {
		return false, fmt.Errorf("read a lock in %s: %w", s.Place, err)
	}
	if ours.Modified.Sub(theirs.Modified) < lockStale {
		return true, nil
	}
	return false, s.delete(ctx, locksOf(cluster)+other)
}

func (s Store) delete(ctx context.Context, name string) error {
	if err := s.Bucket.Delete(ctx, name); !errors.Is(err, objects.ErrNotFound) {
		return err
	}
	return nil
}
