package mirror

import "context"

// lock is a mutex that is held during calls to other systems. Unlike with sync.Mutex, the wait for it ends with the context.
type lock chan struct{}

func newLock() lock { return make(lock, 1) }

func (l lock) acquire(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l lock) release() { <-l }
