package polls

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/peer"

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
	// spareSince is when the worker began to hold rewrites or merges, if it does. restsUntil ends its rest after them.
	spareSince, restsUntil time.Time
}

func (w *workers) note(ctx context.Context, now time.Time) {
	address := addressOf(ctx)
	if address == "" {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.pruned) > workerKept {
		w.prune(now)
	}
	latest, listed := w.seen[address]
	if !listed && len(w.seen) >= maxWorkers {
		return
	}
	latest.polled, latest.surplus = now, 0
	if w.seen == nil {
		w.seen = map[string]worker{}
	}
	w.seen[address] = latest
}

// noteJobs records a worker's jobs after a poll has succeeded. The request would not show them, because most jobs start
// and end between two polls, and the results of a failed poll are sent again.
func (w *workers) noteJobs(p *poll, offered int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if one, listed := w.seen[p.address]; listed {
		one.inProgress = uint32(len(p.renewed) + len(p.granted))
		one.free = uint32(max(0, offered+p.running-int(one.inProgress)))
		one.done += uint64(len(p.updates) - p.running)
		w.seen[p.address] = one
	}
}

// noteSlots records the slots that a poll has left free, and those that rewrites and merges hold.
func (w *workers) noteSlots(ctx context.Context, free, spare int, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	address := addressOf(ctx)
	if one, listed := w.seen[address]; listed {
		one.surplus = free - spare
		one.noteSpare(spare > 0, now)
		w.seen[address] = one
	}
}

// noteSpare starts a rest when a worker's rewrites and merges have ended. It lasts once to twice as long as they did,
// so that workers that began together do not stay in step.
func (one *worker) noteSpare(holds bool, now time.Time) {
	switch {
	case holds && one.spareSince.IsZero():
		one.spareSince = now
	case !holds && !one.spareSince.IsZero():
		took := now.Sub(one.spareSince)
		one.restsUntil = now.Add(took + rand.N(max(1, took)))
		one.spareSince = time.Time{}
	}
}

// aloneAndRested reports whether the calling worker's only free slot may take a rewrite or merge although no other
// worker keeps one free. It may for at most half of the time, which needs no knowledge of other routers' workers.
func (w *workers) aloneAndRested(ctx context.Context, now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	one := w.seen[addressOf(ctx)]
	return len(w.seen) <= 1 && one.spareSince.IsZero() && !now.Before(one.restsUntil)
}

// addressOf returns the address of the caller, or "".
func addressOf(ctx context.Context) string {
	if caller, known := peer.FromContext(ctx); known && caller.Addr != nil {
		return caller.Addr.String()
	}
	return ""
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
		if now.Sub(one.polled) > keptLease { // The worker has probably stopped, and its leases have expired.
			one.free, one.inProgress = 0, 0
		}
		all = append(all, &nodev1.Worker{
			Address: address, SilentFor: int64(now.Sub(one.polled)), FreeSlots: one.free, JobsInProgress: one.inProgress, JobsDone: one.done,
		})
	}
	slices.SortFunc(all, func(a, b *nodev1.Worker) int { return cmp.Compare(a.GetAddress(), b.GetAddress()) })
	return all
}
