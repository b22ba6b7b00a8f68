package polls

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/peer"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// workerKept is how long a worker is listed after its last poll.
	workerKept = time.Minute
	// maxWorkers bounds the list. Further workers are served, but not listed.
	maxWorkers = 1000
)

// workers tracks the compaction workers that have polled recently. Workers send no name, so each connection counts as one worker.
type workers struct {
	mu     sync.Mutex
	seen   map[string]worker
	pruned time.Time
}

type worker struct {
	polled           time.Time
	free, inProgress uint32
	done             uint64
	// surplus is the number of slots that the last poll left free, less those of rewrites and merges. It is 0 during a poll.
	surplus int
}

func (w *workers) note(ctx context.Context, request *metastorev1.PollCompactionJobsRequest, now time.Time) {
	caller, known := peer.FromContext(ctx)
	if !known || caller.Addr == nil {
		return
	}
	address := caller.Addr.String()
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.pruned) > workerKept {
		w.prune(now)
	}
	before, listed := w.seen[address]
	if !listed && len(w.seen) >= maxWorkers {
		return
	}
	latest := worker{polled: now, free: request.GetJobCapacity(), done: before.done}
	for _, update := range request.GetStatusUpdates() {
		if update.GetStatus() == metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS {
			latest.done++
		} else {
			latest.inProgress++
		}
	}
	if w.seen == nil {
		w.seen = map[string]worker{}
	}
	w.seen[address] = latest
}

func (w *workers) setSurplus(ctx context.Context, slots int) {
	caller, known := peer.FromContext(ctx)
	if !known || caller.Addr == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if one, listed := w.seen[caller.Addr.String()]; listed {
		one.surplus = slots
		w.seen[caller.Addr.String()] = one
	}
}

// surplus adds up the surplus of all workers.
func (w *workers) surplus() (slots int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, one := range w.seen {
		slots += one.surplus
	}
	return slots
}

// prune removes workers that have stopped polling. The caller holds the lock.
func (w *workers) prune(now time.Time) {
	w.pruned = now
	maps.DeleteFunc(w.seen, func(_ string, one worker) bool { return now.Sub(one.polled) > workerKept })
}

// Workers returns the workers that have polled in the last minute, sorted by address.
func (s *Service) Workers() []*nodev1.Worker { return s.workers.list(time.Now()) }

func (w *workers) list(now time.Time) (all []*nodev1.Worker) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.prune(now)
	for address, one := range w.seen {
		all = append(all, &nodev1.Worker{
			Address: address, SilentFor: int64(now.Sub(one.polled)), FreeSlots: one.free, JobsInProgress: one.inProgress, JobsDone: one.done,
		})
	}
	slices.SortFunc(all, func(a, b *nodev1.Worker) int { return cmp.Compare(a.GetAddress(), b.GetAddress()) })
	return all
}
