package raft

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/events"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// leadership tracks the leader of a group. When this replica becomes the leader, it claims a new leader epoch through the log before
// it starts any leader task. A tenure is the period during which this replica leads in one Raft term.
type leadership struct {
	rtt       time.Duration // Options.RTT
	replicaID uint64
	// claimTerm proposes this replica's claim to be the leader of a Raft term, and returns the resulting leader epoch.
	claimTerm func(ctx context.Context, term uint64) (uint64, error)
	// duties runs the leader's tasks under the claimed epoch, until leadership is lost. It may be nil.
	duties func(ctx context.Context, epoch uint64)
	// led is an optional callback. Its argument says whether the group has a leader.
	led     func(bool)
	metrics *groupMetrics
	log     *zap.Logger

	// The epoch that this replica claimed as leader, 0 if it does not lead or
	// has not claimed it yet.
	epoch atomic.Uint64

	mu     sync.Mutex
	info   raftio.LeaderInfo
	heard  chan struct{}      // closed when the next leader is known; nil if no caller is waiting for that
	cancel context.CancelFunc // cancels the current tenure
	closed bool
	done   sync.WaitGroup
	// leaderless logs that the group has had no leader since lostAt. It is nil while the group has one.
	leaderless *time.Timer
	lostAt     time.Time
}

// observe handles a leader change. It must not block, because one goroutine delivers the events of all groups. The epoch is
// therefore claimed in a separate goroutine.
func (l *leadership) observe(info raftio.LeaderInfo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	led := l.leads()
	sameTerm := info.Term == l.info.Term
	l.info = info
	l.reportLed()
	l.logLeaderless()
	if info.LeaderID != 0 && l.heard != nil {
		close(l.heard)
		l.heard = nil
	}
	if l.closed || l.leads() == led && sameTerm {
		return
	}
	l.endTenure()
	l.metrics.leading(l.leads())
	if !l.leads() {
		return
	}
	l.log.Info("this node was elected the group's leader", events.Election.Field(events.Elected, nil), zap.Uint64("term", info.Term))
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	l.done.Go(func() { l.tenure(ctx, info.Term) })
}

// leaderlessAfter is how long a group may have no leader before that is logged. It is longer than an election takes by default.
const leaderlessAfter = 5 * time.Second

// logLeaderless logs the start and the end of a time without a leader. The caller holds the lock.
func (l *leadership) logLeaderless() {
	switch lost := l.info.LeaderID == 0 && !l.closed; {
	case lost && l.leaderless == nil:
		l.lostAt = time.Now()
		l.leaderless = time.AfterFunc(leaderlessAfter, func() {
			l.log.Warn("this node has known no leader of the group for 5 s: it reaches no quorum, or elections fail",
				events.Election.Field(events.LeaderLost, nil))
		})
	case !lost && l.leaderless != nil:
		if !l.leaderless.Stop() && !l.closed {
			l.log.Info("the group has a leader again", events.Election.Field(events.LeaderBack, nil),
				zap.Duration("after", time.Since(l.lostAt).Round(time.Second)))
		}
		l.leaderless = nil
	}
}

func (l *leadership) reportLed() {
	if l.led != nil {
		l.led(l.info.LeaderID != 0 && !l.closed)
	}
}

// another returns a channel that is closed once the leader of a later term is known. Requests to the current leader may then have been lost silently.
func (l *leadership) another() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.heard == nil {
		l.heard = make(chan struct{})
	}
	return l.heard
}

// known reports whether the group is known to have a leader.
func (l *leadership) known() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.info.LeaderID != 0
}

func (l *leadership) current() raftio.LeaderInfo {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.info
}

func (l *leadership) leads() bool {
	return l.info.LeaderID != 0 && l.info.LeaderID == l.replicaID
}

func (l *leadership) endTenure() {
	if l.cancel != nil {
		l.cancel()
		l.cancel = nil
	}
	l.epoch.Store(0)
}

const claimRetry = 100 * time.Millisecond

// tenure claims the leader epoch, and then runs the leader's tasks. It retries the claim until it succeeds or leadership is
// lost. A refused claim is not retried: the leader of a later term has claimed the group, and this replica is about to learn
// that.
func (l *leadership) tenure(ctx context.Context, term uint64) {
	for {
		attempt, cancel := context.WithTimeout(ctx, Stretch(ProposalTimeout, l.rtt))
		epoch, err := l.claimTerm(attempt, term)
		cancel()
		switch {
		case err == nil:
			if l.publish(ctx, epoch) && l.duties != nil {
				l.duties(ctx, epoch)
			}
			return
		case ctx.Err() != nil:
			return
		case errors.Is(err, fault.ErrRefused):
			l.log.Info("a leader with a higher term claimed the group first", zap.Uint64("term", term), zap.Error(err))
			return
		}
		l.log.Debug("claiming leadership failed, will retry", zap.Uint64("term", term), zap.Error(err))
		if !loops.Pause(ctx, claimRetry) {
			return
		}
	}
}

// publish makes the leader epoch visible and returns true. If the tenure has already ended, it returns false instead.
func (l *leadership) publish(ctx context.Context, epoch uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ctx.Err() != nil {
		return false
	}
	l.epoch.Store(epoch)
	return true
}

// stop ends the tenure and waits for its goroutine.
func (l *leadership) stop() {
	l.mu.Lock()
	l.closed = true
	l.reportLed()
	l.logLeaderless()
	l.endTenure()
	l.mu.Unlock()
	l.done.Wait()
}

// claim returns a function that proposes the node's leadership claim for a term, and returns the new epoch.
func (g *Replica) claim(nodeID string) func(context.Context, uint64) (uint64, error) {
	return func(ctx context.Context, term uint64) (uint64, error) {
		claim := &raftlogv1.ClaimLeadership{NodeId: nodeID, Term: term}
		result, err := g.proposeNew(ctx, raftlogv1.Kind_KIND_CLAIM_LEADERSHIP, claim)
		if err != nil {
			return 0, err
		}
		switch result.GetStatus() {
		case raftlogv1.Result_STATUS_OK, raftlogv1.Result_STATUS_ALREADY:
			g.checkSole(ctx)
			return result.GetLeaderEpoch(), nil
		default:
			return 0, fmt.Errorf("%w: %s", fault.ErrRefused, result.GetMessage())
		}
	}
}
