// Package mirror copies the index of a running metastore into another one through the metastore.v1 API, and keeps the copy
// current. One side is Pyroscope's own metastore, and the other is Skerry. DESIGN.md explains why no block is lost or doubled.
package mirror

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/storage/objects"
)

// Options configure a mirror. All are required, except Compare, Rate, DropUnexplained and Flags.
type Options struct {
	Bucket objects.Bucket
	// Interval is the time between the starts of two passes over the newest blocks.
	Interval time.Duration
	// FullInterval is the pause between two passes over all blocks.
	FullInterval time.Duration
	// Rate limits how many blocks per second a full pass reads from the source. 0 means no limit.
	Rate float64
	// Quiet is how long a metastore must be inactive before the mirror assumes that the metastore's clients have left.
	Quiet time.Duration
	// Compare is the pause between two queries that are sent to both sides. 0 sends none.
	Compare time.Duration
	// DropUnexplained is how many blocks the run may remove from Skerry although the source has lost them without a known reason.
	DropUnexplained int
	// Flags are the words of the command line with which skerry doctor advises the next command. They hold no secret.
	Flags []string
	// Note receives messages for the operator. It is called from several goroutines.
	Note       func(line string)
	Registerer prometheus.Registerer
}

// Mirror is one run of a mirror. It is used once.
type Mirror struct {
	source, target *Side
	// skerry is whichever of m.source and m.target is the Skerry cluster. stock is the other one, Pyroscope's own metastore.
	skerry, stock *Side
	options       Options
	state         *state
	metrics       *metrics
	comparison    *comparison

	// copying is locked while blocks are looked up and copied. Without the lock, one pass could find that the source has compacted a
	// segment and drop the segment from the mirror's state, just before another pass adds that segment to the target.
	copying    *semaphore.Weighted
	identified atomic.Pointer[identityCheck]
	deleted    deletions
	// unexplained is the error about the blocks that the source has lost for no known reason. Only full passes use it, and they do not overlap.
	unexplained error

	mu     sync.Mutex
	totals Totals
	// orphans holds the copied blocks that the last full pass has left in Skerry although the source lacks them. Only full passes
	// replace the map. It is nil until the first one has ended.
	orphans map[string]*orphan
	// lastSegment is when the mirror last copied a segment, and lastResult is when it last copied a compaction result.
	lastSegment, lastResult time.Time
	// current is the start time of the last successful pass over the newest blocks.
	current time.Time
	// began is when the run started, and lastPass is zero until its first full pass has ended.
	began    time.Time
	lastPass passOutcome
	// awaitingStop is set while the source is expected to go away, so that failures to reach it are not reported.
	awaitingStop bool
}

// Totals count what a run has done.
type Totals struct {
	Added, Forgotten uint64
	// Corrected counts the blocks whose metadata was replaced by that of their footers.
	Corrected uint64
	// Rejected counts the times that the target did not keep a block.
	Rejected uint64
}

// New returns a mirror. It makes no calls yet.
func New(source, target *Side, options Options) *Mirror {
	m := &Mirror{source: source, target: target, options: options, current: time.Now(), copying: semaphore.NewWeighted(1)}
	m.began = m.current
	m.metrics = newMetrics(options.Registerer, m)
	m.comparison = &comparison{mirror: m, outcomes: map[Outcome]uint64{}}
	return m
}

// errHandedOver ends a mirror whose work was taken over by skerry mirror finish.
var errHandedOver = errors.New("this mirror's work was taken over by the command: skerry mirror finish")

// fatalError is an error that a later pass cannot repair. It ends the mirror.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

func fatalf(format string, args ...any) error { return fatalError{fmt.Errorf(format, args...)} }

func isFatal(err error) bool { return errors.As(err, &fatalError{}) }

// toSkerry reports whether the mirror copies to Skerry. A mirror in the other direction only adds blocks, because only Skerry can
// remove blocks from its index.
func (m *Mirror) toSkerry() bool { return m.target == m.skerry }

// FromSkerry reports whether the source has turned out to be Skerry.
func (m *Mirror) FromSkerry() bool { return m.source == m.skerry }

func (m *Mirror) notef(format string, args ...any) { m.options.Note(fmt.Sprintf(format, args...)) }

// Totals returns what the run has done so far.
func (m *Mirror) Totals() Totals {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.totals
}

// Lag returns how far the target may be behind the source: the time since the last successful pass over the newest blocks
// started.
func (m *Mirror) Lag() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.current)
}

// Follow copies the source and follows it. It stops cleanly when the context ends after a successful start, or when Finish takes over.
// It then returns a text for the operator, and an error only if a comparison found a difference.
func (m *Mirror) Follow(ctx context.Context) (next string, err error) {
	err = m.start(ctx, false)
	if errors.Is(err, errHandedOver) {
		return err.Error(), nil
	}
	if err != nil {
		return "", err
	}
	err = m.following(ctx, func(ctx context.Context) error {
		for {
			if _, err := m.completePass(ctx, false); err != nil {
				return err
			}
			if err := sleep(ctx, m.options.FullInterval); err != nil {
				return err
			}
		}
	})
	switch {
	case errors.Is(err, errHandedOver):
		next = err.Error()
	case err == nil, ctx.Err() != nil && !isFatal(err):
		next = "the migration of metastores is not finished: start the mirror again, or run: skerry mirror finish"
	default:
		return "", err
	}
	if n := m.Comparison().Outcomes[Different]; n > 0 {
		return next, fmt.Errorf("the two sides gave different responses to %d of the queries", n)
	}
	return next, nil
}

// following calls the work function. Meanwhile, in the background, it copies the newest blocks and renews the mirror's lease. It
// releases the lease afterwards.
func (m *Mirror) following(ctx context.Context, work func(context.Context) error) error {
	defer m.state.release(ctx)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	loop := func(name string, interval time.Duration, step func(context.Context) error) {
		group.Go(func() error { return m.repeat(ctx, name, interval, step) })
	}
	recent := &recentPass{mirror: m}
	loop("recent", m.options.Interval, recent.run)
	loop("lease", renewalPoll, m.state.renew)
	if !m.toSkerry() {
		loop("placement", placementInterval, (&placementWatch{mirror: m}).run)
	}
	if m.options.Compare > 0 {
		loop("compare", m.options.Compare, m.comparison.run)
	}
	group.Go(func() error {
		defer stop()
		return work(ctx)
	})
	err := group.Wait()
	if isFatal(err) {
		m.state.setIncomplete(true)
		m.notePass(passOutcome{needsOperator: true})
	}
	return err
}

// failureNoteInterval is the time between two reports of a step that keeps failing.
const failureNoteInterval = 30 * time.Second

// repeat runs a step once per interval, until the context ends or the step returns a fatal error.
func (m *Mirror) repeat(ctx context.Context, name string, interval time.Duration, step func(context.Context) error) error {
	var noted time.Time
	for {
		started := time.Now()
		err := step(ctx)
		if isFatal(err) {
			return err
		}
		if err != nil && ctx.Err() == nil && m.failed(name) && time.Since(noted) > failureNoteInterval {
			noted = time.Now()
			m.notef("will try again: %v", err)
		}
		// Pause even after a slow step, to reduce the load on an overloaded source.
		if sleep(ctx, max(interval-time.Since(started), interval/4)) != nil {
			return nil
		}
	}
}

// failed counts a failure, and reports whether it should be shown to the operator.
func (m *Mirror) failed(step string) bool {
	m.metrics.failures.WithLabelValues(step).Inc()
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.awaitingStop
}

func sleep(ctx context.Context, d time.Duration) error {
	retry.Pause(ctx, d)
	return ctx.Err()
}
