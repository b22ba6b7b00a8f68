package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

// A lock is written again and again. Its holder gives up well before others take it for left behind.
const (
	lockRenewal = 5 * time.Second
	lockLost    = 30 * time.Second
	lockStale   = time.Minute
)

var errLockLost = fmt.Errorf("the lock could not be written for %s", lockLost)

// locked runs a function while nobody else writes or removes backups of a cluster: a table that no manifest names
// may belong to a backup under way.
func (s Store) locked(ctx context.Context, cluster string, progress Progress, do func(context.Context) error) error {
	folder, own := cluster+"/locks/", rand.Text()
	release := func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockRenewal)
		defer cancel()
		_ = s.Bucket.Delete(ctx, folder+own) // else it becomes stale
	}
	defer release()
	for {
		if alone, err := s.tryLock(ctx, folder, own); err != nil {
			return err
		} else if alone {
			break
		}
		release()
		progress("waiting for another backup of the cluster; one that was killed counts for a minute", 0, 0)
		if err := pause(ctx, mathrand.N(2*time.Second)); err != nil {
			return err
		}
	}
	var renewing sync.WaitGroup
	defer renewing.Wait()
	held, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lost := time.AfterFunc(lockLost, func() { cancel(errLockLost) })
	defer lost.Stop()
	renewing.Go(func() {
		for pause(held, lockRenewal) == nil {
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

// tryLock writes first and looks then, so of two at least one sees the other. Only the store's clock counts.
func (s Store) tryLock(ctx context.Context, folder, own string) (alone bool, err error) {
	if err := s.Bucket.Put(ctx, folder+own, []byte("\n")); err != nil {
		return false, fmt.Errorf("write to %s: %w", s.Place, err)
	}
	locks, err := s.below(ctx, folder)
	for name, lock := range locks {
		if name == own {
			continue
		}
		if locks[own].Modified.Sub(lock.Modified) < lockStale {
			return false, nil
		}
		if err := s.delete(ctx, lock.Name); err != nil {
			return false, err
		}
	}
	return true, err
}

func (s Store) delete(ctx context.Context, name string) error {
	if err := s.Bucket.Delete(ctx, name); !errors.Is(err, objects.ErrNotFound) {
		return err
	}
	return nil
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
