package relay

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/delivery"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// Between looks at outboxes although nothing was told, and at empty ones: what
	// fills them tells.
	outboxInterval, outboxIdle = time.Second, 5 * time.Second
	// Between plans at least, if nothing happens: a plan of long outboxes sees a part
	// of them.
	outboxPause = 10 * time.Millisecond
	// A plan is followed by a rest of so many times what it took: what comes meanwhile
	// is planned for together.
	outboxRest = 3
	// The rest after a plan that has sent or held back something, and lacked no room. Queries see what waits, so nobody
	// misses it, and the results of several jobs share entries and rows.
	outboxGather = 500 * time.Millisecond
	// A range gets its next batch once gatherTransfers transfers wait for it, or after gatherEach for each
	// range that the relay sends to. So thin batches come at a rate that does not grow with the number of groups.
	gatherTransfers       = 96
	gatherEach, gatherMax = outboxGather / 4, 4 * time.Second
	// Between two lines of the log about failures of one group.
	relayLog = 30 * time.Second
)

// relay delivers what waits in a group's outboxes while this replica leads it.
// The leader epoch does not matter: any number of relays of a group may work at
// the same time, since destinations know transfers by their numbers.
type relay struct {
	node    *Relays
	group   *raft.Replica
	metrics *metrics
	log     *zap.Logger
	// Filled when a completion was applied here.
	kick chan struct{}
	// Of the tenure; nil while another replica leads.
	tenure atomic.Pointer[tenure]
}

// trouble words why transfers wait, as far as this replica knows.
func (r *relay) trouble(stream uint32, tenant string) string {
	t := r.tenure.Load()
	m := r.node.options.Cluster.Map()
	if t == nil || m == nil {
		return ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	pair := delivery.Pair{Stream: stream, Tenant: tenant}
	group, _, _ := t.hints.Route(m)(pair)
	if err := t.loop.Trouble(pair, group); err != nil {
		return err.Error()
	}
	return ""
}

// sizes bound the work of a relay. The adds of a group wait while it applies a command, so a command takes some
// milliseconds at most unless deliveries are overdue.
type sizes struct {
	// Bounds of a batch, and the number of acks that one plan makes.
	batchTransfers, batchBytes, planAcks int
	// Bounds of a command that accepts transfers: usually, and when the batch is overdue.
	part, overduePart partSize
	partAcks          int
}

var (
	// Before data format 9 each pair has an index shard and a queue of its own, and each ack changes four rows.
	indexedSizes = sizes{512, 1 << 20, 1024, partSize{32, 256 << 10}, partSize{512, 1 << 20}, 128}
	// A plan reads whole bundles and an ack rewrites them, so a batch should take all that waits for its range.
	bundledSizes = sizes{8192, 8 << 20, 32 << 10, partSize{128, 256 << 10}, partSize{2048, 2 << 20}, 2048}
)

func (r *relay) sizes() sizes {
	if r.node.options.Cluster.Supports(clusterv1.FeatureBundledTransfers) {
		return bundledSizes
	}
	return indexedSizes
}

// run delivers until the context ends.
func (r *relay) run(ctx context.Context) {
	for ctx.Err() == nil {
		r.runWith(ctx, r.sizes())
	}
}

// runWith delivers until the context ends, or a new data format changes the sizes.
func (r *relay) runWith(ctx context.Context, size sizes) {
	config := delivery.Defaults()
	config.BatchTransfers, config.BatchBytes, config.Acks = size.batchTransfers, size.batchBytes, size.planAcks
	config.Random = rand.Float64
	config.GatherTransfers, config.GatherEach, config.GatherMax = gatherTransfers, gatherEach, gatherMax
	t := &tenure{
		relay: r, ctx: ctx, size: size, loop: delivery.New(config), attempts: map[uint64]int{},
		// There is a place for each that may be under way.
		ended: make(chan func(), config.Concurrency+1),
	}
	r.tenure.Store(t)
	defer r.tenure.CompareAndSwap(t, nil)
	defer t.working.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil && r.sizes() == size {
		began := time.Now()
		wait, rest := t.step()
		planned := time.Now()
		timer.Reset(wait)
		var back func()
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-r.kick:
		case back = <-t.ended:
		}
		rest = max(rest, min(outboxRest*planned.Sub(began), outboxInterval))
		loops.Pause(ctx, rest-time.Since(planned))
		t.take(back)
	}
}

// tenure is a relay at work, for as long as this replica leads:
//
//	outboxes ─► plan ─► batches ─► AcceptTransfers at the tenants' groups ─┐
//	              ▲ └─► acks ─► the group itself                           │
//	              └──────────── accepted up to ◄───────────────────────────┘
type tenure struct {
	*relay
	ctx     context.Context
	size    sizes
	working sync.WaitGroup
	// What came back, each to be taken by the goroutine that plans.
	ended chan func()
	said  time.Time // of the log

	mu    sync.Mutex
	loop  *delivery.Loop
	hints delivery.Hints
	// Failures by group: another replica is asked next time.
	attempts map[uint64]int
}

// take takes what has come back: the first, if it is known, and what follows.
func (t *tenure) take(back func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for {
		if back != nil {
			back()
		}
		select {
		case back = <-t.ended:
		default:
			return
		}
	}
}

// step plans once, and sets going what was planned. It returns how long to wait if
// nothing happens, and how long whatever happens.
func (t *tenure) step() (wait, rest time.Duration) {
	m := t.node.options.Cluster.Map()
	if m == nil {
		return outboxInterval, 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var plan delivery.Plan
	var acks []ackGroup
	now := time.Now()
	err := t.group.Inspect(func(v statemachine.View) (err error) {
		// Asked once the state is fixed: all that is sent was issued before a hold began.
		if t.node.options.Backups.Held() || len(v.Ranges) == 0 && m.Proto().GetCluster().GetRestoration().Loading() {
			plan.Again = now.Add(10 * outboxPause)
			return nil
		}
		view := NewOutboxView(t.ctx, v)
		if plan, err = t.loop.Plan(now, view, t.hints.Route(m)); err == nil {
			acks = view.ByRange(plan.Acks)
		}
		return err
	})
	if err != nil {
		t.failed("plan", err)
		return outboxInterval, 0
	}
	withAcks := outboxGather // the next plan has more
	for _, batch := range plan.Batches {
		attempt, patience := t.attempts[batch.Group], patienceWith(batch, t.group.Clock.Now())
		withAcks = min(withAcks, patience)
		t.working.Go(func() {
			started := time.Now()
			outcomes, err := t.send(batch, attempt, patience)
			t.metrics.sent(len(batch.Transfers), time.Since(started))
			t.metrics.aged(batch, outcomes, t.group.Clock.Now())
			t.ended <- func() { t.delivered(batch, outcomes, err) }
		})
	}
	if len(plan.Acks) > 0 {
		t.working.Go(func() {
			err := t.ackAll(acks, withAcks)
			t.ended <- func() {
				t.loop.AckEnded(plan.Acks, err)
				if err != nil {
					t.failed("ack", err)
				}
			}
		})
	}
	if (len(plan.Batches) > 0 || plan.Gathering) && !plan.More && !plan.Crowded {
		rest = outboxGather
	}
	return nextLook(plan, now), rest
}

// nextLook is how long after a plan the next one is made if nothing happens.
func nextLook(plan delivery.Plan, now time.Time) time.Duration {
	switch wait := plan.Again.Sub(now); {
	case plan.Empty:
		return outboxIdle
	case plan.More && len(plan.Batches) > 0:
		return outboxPause
	case plan.More:
		return 10 * outboxPause // all that was seen waits for sick groups
	case !plan.Again.IsZero() && wait < outboxInterval:
		return max(wait, outboxPause)
	}
	return outboxInterval
}

// delivered takes the answer to a batch.
func (t *tenure) delivered(batch *delivery.Batch, outcomes []*raftlogv1.AcceptOutcome, err error) {
	now := time.Now()
	if err == nil {
		var accepted int
		accepted, err = t.loop.Delivered(now, batch, outcomes)
		t.metrics.delivered.Add(float64(accepted))
		delete(t.attempts, batch.Group)
		if err != nil {
			t.failed("refused", fmt.Errorf("group %d: %w", batch.Group, err))
		}
		return
	}
	reason, err := JudgeHandover(err)
	if reason == "route" {
		t.hints.Learn(fault.RouteDetail(err).GetCurrent())
	}
	t.loop.Failed(now, batch, err)
	t.attempts[batch.Group]++
	t.failed(reason, fmt.Errorf("group %d: %w", batch.Group, err))
}

// JudgeHandover tells what the failure of a batch means to the loop, and a word
// for it.
func JudgeHandover(err error) (string, error) {
	reason := fault.RouteDetail(err).GetReason()
	switch {
	case reason == clusterv1.RouteError_REASON_NOT_OWNER, reason == clusterv1.RouteError_REASON_STALE_EPOCH:
		return "route", fmt.Errorf("%w: %w", delivery.ErrRoute, err)
	case reason == clusterv1.RouteError_REASON_EPOCH_AHEAD:
		return moving, err
	case status.Code(err) == codes.InvalidArgument:
		return "invalid", fmt.Errorf("%w: %w", delivery.ErrInvalid, err)
	}
	return "unreachable", err
}

// moving is the reason if a range takes no writes as it is about to be in another group.
const moving = "moving"

// failed counts a failure, and says so from time to time. The end of a tenure is
// none, and a move is nothing unusual.
func (t *tenure) failed(reason string, err error) {
	if t.ctx.Err() != nil {
		return
	}
	t.metrics.failed.WithLabelValues(reason).Inc()
	if reason == moving || time.Since(t.said) < relayLog {
		t.log.Debug("delivering transfers failed, will try again", zap.String("reason", reason), zap.Error(err))
		return
	}
	t.said = time.Now()
	t.log.Warn("delivering transfers failed, will try again", zap.String("reason", reason), zap.Error(err))
}
