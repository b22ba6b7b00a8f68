package rangemap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

var (
	// ErrSuperseded means that the router has met the successor of its cluster. It must stop.
	ErrSuperseded = errors.New("the router's cluster is superseded")
	// errStranded means that only nodes of another cluster answer at the router's seeds.
	errStranded = errors.New("the router's cluster is gone")
)

// strandedAfter is how long no node of the router's own cluster must have answered before the router counts as stranded.
// A watched node answers more often.
const strandedAfter = watchPing + watchPingTimeout

// Fault returns why a router with a map cannot serve: its cluster was superseded, or another cluster has taken the
// addresses of its nodes. A router never changes its cluster by itself, because the other one may be a test copy.
func (w *Watcher) Fault() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.successor == "" && w.foreign == "" {
		return nil
	}
	own := w.source.Map().Proto().GetCluster().GetClusterId()
	switch {
	case w.successor != "":
		return fmt.Errorf("%w: cluster %.64q has taken the place of cluster %s; restart this router", ErrSuperseded, w.successor, own)
	case time.Since(w.fresh) > strandedAfter:
		return fmt.Errorf("%w: no node of cluster %s answers, and -join leads to cluster %.64q; if that is the right one, restart this router",
			errStranded, own, w.foreign)
	}
	return nil
}

// identifySeeds asks the seeds in the background which cluster they belong to, unless that is under way.
func (w *Watcher) identifySeeds() {
	m := w.source.Map()
	if m == nil || !w.identifying.CompareAndSwap(false, true) {
		return
	}
	w.source.background.Start(func(ctx context.Context) {
		defer w.identifying.Store(false)
		seeds := w.source.seeds()
		responses := make([]*nodev1.HelloResponse, len(seeds))
		var calls sync.WaitGroup
		for i, seed := range seeds {
			calls.Go(func() {
				var err error
				defer w.recoverWatch(&err)
				responses[i], _ = w.hello(ctx, seed) // a silent seed says nothing about its cluster
			})
		}
		calls.Wait()
		w.noteClusters(m.Proto().GetCluster().GetClusterId(), responses)
	})
}

func (w *Watcher) noteClusters(own string, responses []*nodev1.HelloResponse) {
	w.mu.Lock()
	defer w.mu.Unlock()
	ownAnswers := false
	for _, hello := range responses {
		switch {
		case slices.Contains(hello.GetPredecessors(), own):
			w.successor = hello.GetClusterId()
		case hello.GetClusterId() == own:
			ownAnswers = true
		case hello.GetClusterId() != "":
			w.foreign = hello.GetClusterId()
		}
	}
	if ownAnswers {
		w.foreign = ""
	}
}
