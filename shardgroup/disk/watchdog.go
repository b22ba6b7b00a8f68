package disk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
)

// Watchdog watches the disks of directories. All methods may be called
// concurrently.
type Watchdog struct {
	options    Options
	log        *zap.Logger
	registerer prometheus.Registerer
	metrics    *metrics
	cancel     context.CancelFunc
	// watchers tracks the watcher goroutines, which always end. asked tracks the goroutines of their file system calls, which may hang.
	watchers sync.WaitGroup
	asked    sync.WaitGroup
	close    sync.Once
	// judged has one channel per watcher. A watcher closes its channel after its first probe and its first free space check.
	judged []chan struct{}
	// synced collects the sync times of each directory. The map does not change after Watch.
	synced map[string]*syncs

	// telling is held while subscribers are called, so that each subscriber sees all changes in order.
	telling     sync.Mutex
	subscribers map[int]func(string, Status)
	next        int

	mu       sync.Mutex
	statuses map[string]Status
}

// closeWait bounds how long Close waits for a disk that hangs.
const closeWait = time.Second

// Watch starts to watch directories, which must exist and may share a disk. Until the first results arrive, each disk counts as
// Healthy and Normal.
func Watch(directories []string, options Options, log *zap.Logger, registerer prometheus.Registerer) (*Watchdog, error) {
	if err := options.Validate(); err != nil {
		return nil, err
	}
	if len(directories) == 0 {
		return nil, errors.New("no directory to watch")
	}
	w := &Watchdog{
		options: options.withDefaults(), log: log, registerer: registerer, metrics: newMetrics(),
		subscribers: map[int]func(string, Status){}, statuses: map[string]Status{}, synced: map[string]*syncs{},
	}
	now := time.Now()
	for _, directory := range directories {
		if _, twice := w.statuses[directory]; twice {
			return nil, fmt.Errorf("directory %s is listed twice", directory)
		}
		w.statuses[directory] = Status{Since: now}
		w.synced[directory] = &syncs{}
		w.metrics.show(directory, w.statuses[directory])
	}
	if err := w.metrics.Register(registerer); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	for _, directory := range directories {
		judged := make(chan struct{})
		w.judged = append(w.judged, judged)
		w.watchers.Go(func() {
			(&watcher{Watchdog: w, directory: directory, status: Status{Since: now}, judged: judged, syncs: w.synced[directory]}).run(ctx)
		})
	}
	return w, nil
}

// Await returns when each disk has been probed and measured once, successfully or not, and subscribers have been notified. It
// returns the context's error if the context ends first.
func (w *Watchdog) Await(ctx context.Context) error {
	for _, judged := range w.judged {
		select {
		case <-judged:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Close stops the watchdog. No subscriber is called after it returns. A hanging probe cannot be interrupted, so Close abandons
// it after a second.
func (w *Watchdog) Close() {
	w.close.Do(func() {
		w.cancel()
		w.watchers.Wait()
		idle := make(chan struct{})
		go func() {
			defer close(idle)
			w.asked.Wait()
		}()
		select {
		case <-idle:
			for _, directory := range w.Directories() {
				if err := w.options.FS.Clean(directory); err != nil {
					w.log.Warn("cannot remove the disk probe file; this is harmless", zap.String("directory", directory), zap.Error(err))
				}
			}
		case <-time.After(closeWait):
			w.log.Error("a disk hangs: shutting down without waiting for its probe")
		}
		w.metrics.Unregister(w.registerer)
	})
}

// Synced records the duration of a sync that the caller did in a watched directory.
func (w *Watchdog) Synced(directory string, took time.Duration) {
	if s := w.synced[directory]; s != nil {
		s.add(took)
	}
}

// Directories returns the watched directories, sorted.
func (w *Watchdog) Directories() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.statuses))
}

// Status returns what is known of a directory's disk, and whether the directory
// is watched.
func (w *Watchdog) Status(directory string) (Status, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	status, watched := w.statuses[directory]
	return status, watched
}

// Worst returns the worst state and the worst level of all disks.
func (w *Watchdog) Worst() (State, Level) {
	w.mu.Lock()
	defer w.mu.Unlock()
	state, level := Healthy, Normal
	for _, status := range w.statuses {
		state, level = max(state, status.State), max(level, status.Level)
	}
	return state, level
}

// Subscribe registers a callback. Before Subscribe returns, it calls the callback with each directory's current status. Later the
// callback is called on each change of state or level. Calls are made one at a time and in order, and none is made after unsubscribe
// has returned. The callback must return quickly, because it blocks the watcher. It must not subscribe, unsubscribe or call Close.
func (w *Watchdog) Subscribe(tell func(directory string, status Status)) (unsubscribe func()) {
	w.telling.Lock()
	defer w.telling.Unlock()
	id := w.next
	w.next++
	w.subscribers[id] = tell
	for _, directory := range w.Directories() {
		status, _ := w.Status(directory)
		tell(directory, status)
	}
	return func() {
		w.telling.Lock()
		defer w.telling.Unlock()
		delete(w.subscribers, id)
	}
}

// publish stores a status, and notifies the subscribers if the state or the level has changed.
func (w *Watchdog) publish(directory string, status Status) {
	w.telling.Lock()
	defer w.telling.Unlock()
	w.mu.Lock()
	before := w.statuses[directory]
	w.statuses[directory] = status
	w.mu.Unlock()
	w.metrics.show(directory, status)
	if before.State == status.State && before.Level == status.Level {
		return
	}
	w.logChange(directory, before, status)
	for _, tell := range w.subscribers {
		tell(directory, status)
	}
}

func (w *Watchdog) logChange(directory string, before, now Status) {
	log := w.log.With(zap.String("directory", directory))
	if before.State != now.State {
		switch now.State {
		case Healthy:
			log.Info("the disk is healthy again", zap.Stringer("before", before.State), zap.Duration("for", now.Since.Sub(before.Since)))
		case Slow:
			log.Warn("the disk is slow: leadership moves to nodes with faster disks, if there are any; check for a failing or overloaded disk, "+
				"or for a lack of CPU time if waits_for_cpu is long too", zap.Duration("sync_takes", now.Sync), zap.Duration("waits_for_cpu", now.Delay))
		case Stalled:
			log.Error("the disk is stalled: the sync of a small probe write has not completed", zap.Duration("after", w.options.StallAfter))
		case Failed:
			log.Error("the disk has failed", zap.Error(now.Err))
		}
	}
	if before.Level == now.Level {
		return
	}
	soft, hard := w.options.limits(now.TotalBytes)
	log = log.With(zap.Uint64("free_bytes", now.FreeBytes), zap.Uint64("total_bytes", now.TotalBytes),
		zap.Uint64("low_bytes", soft), zap.Uint64("full_bytes", hard))
	switch {
	case now.Level < before.Level:
		log.Info("the disk has space again", zap.Stringer("level", now.Level))
	case now.Level == Low:
		log.Warn("the disk is almost full: free up space, or enlarge the disk")
	case now.Exhausted:
		log.Error("the disk is out of inodes or over its quota: delete files on it, or enlarge it")
	case now.Level == Full:
		log.Error("the disk is full: free up space, or enlarge the disk")
	}
}
