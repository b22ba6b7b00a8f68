package raft

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4/raftio"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// claims is a fake log that completes leadership claims one at a time, when the test says so.
type claims struct {
	terms   []uint64
	answers chan error
}

// claim returns ten times the term as the epoch, so that the test can see which term an epoch came from.
func (c *claims) claim(ctx context.Context, term uint64) (uint64, error) {
	c.terms = append(c.terms, term)
	select {
	case err := <-c.answers:
		return 10 * term, err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func newTestLeadership() (*leadership, *claims) {
	c := &claims{answers: make(chan error)}
	return &leadership{replicaID: 1, claimTerm: c.claim, metrics: NewMetrics().group(2), log: zap.NewNop()}, c
}

func elected(replica, term uint64) raftio.LeaderInfo {
	return raftio.LeaderInfo{ShardID: 2, ReplicaID: 1, LeaderID: replica, Term: term}
}

func wantEpoch(t *testing.T, l *leadership, want uint64) {
	t.Helper()
	synctest.Wait()
	if got := l.epoch.Load(); got != want {
		t.Errorf("epoch %d, want %d", got, want)
	}
}

func TestLeadershipClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, log := newTestLeadership()
		l.observe(elected(7, 1)) // another replica is the leader
		wantEpoch(t, l, 0)
		l.observe(elected(1, 2))
		wantEpoch(t, l, 0)
		log.answers <- fault.ErrNotReady // the claim is retried after this error
		log.answers <- nil
		wantEpoch(t, l, 20)
		l.observe(elected(1, 2)) // a duplicate event
		wantEpoch(t, l, 20)
		l.observe(elected(1, 5)) // elected again, in a later term
		wantEpoch(t, l, 0)
		log.answers <- nil
		wantEpoch(t, l, 50)
		l.observe(elected(7, 6))
		wantEpoch(t, l, 0)
		if len(log.terms) != 3 || log.terms[0] != 2 || log.terms[1] != 2 || log.terms[2] != 5 {
			t.Errorf("claimed terms %v", log.terms)
		}
		l.stop()
	})
}

// A claim that succeeds after its term has ended must not be published as the current term's epoch.
func TestLeadershipEndsWithItsTenure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		l, _ := newTestLeadership()
		l.claimTerm = func(context.Context, uint64) (uint64, error) {
			<-release // deliberately ignore the context
			return 20, nil
		}
		l.observe(elected(1, 2))
		synctest.Wait()
		l.observe(elected(7, 3))
		close(release)
		wantEpoch(t, l, 0)
		l.stop()
	})
}

func TestLeadershipDoesNotRepeatARefusedClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, log := newTestLeadership()
		l.observe(elected(1, 2))
		log.answers <- errors.Join(fault.ErrRefused)
		wantEpoch(t, l, 0)
		l.done.Wait() // the tenure's goroutine has ended by itself
		l.stop()
	})
}

// stop waits for the leader's goroutine, and no new one starts afterwards.
func TestLeadershipStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release, stopped := make(chan struct{}), make(chan struct{})
		l, _ := newTestLeadership()
		l.claimTerm = func(context.Context, uint64) (uint64, error) {
			<-release
			return 20, nil
		}
		l.observe(elected(1, 2))
		go func() {
			l.stop()
			close(stopped)
		}()
		synctest.Wait()
		select {
		case <-stopped:
			t.Error("stopped while a claim was in flight")
		default:
		}
		close(release)
		<-stopped
		l.observe(elected(1, 3))
		wantEpoch(t, l, 0)
	})
}

// The channel from the method another is closed only once a new leader is known, and not as soon as the old leader is lost.
func TestLeadershipTellsOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := newTestLeadership()
		closed := func(heard <-chan struct{}) bool {
			select {
			case <-heard:
				return true
			default:
				return false
			}
		}
		first := l.another()
		l.observe(elected(0, 2))
		if closed(first) {
			t.Error("told of no leader")
		}
		l.observe(elected(7, 2))
		if !closed(first) || closed(l.another()) {
			t.Error("a new leader was not told of, or told of to those who came later")
		}
		l.stop()
	})
}

// The leader's tasks start once the epoch is claimed, and end when leadership is lost.
func TestLeadershipHasDuties(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, log := newTestLeadership()
		var running []uint64
		l.duties = func(ctx context.Context, epoch uint64) {
			running = append(running, epoch)
			<-ctx.Done()
			running = running[:len(running)-1]
		}
		l.observe(elected(1, 2))
		synctest.Wait()
		if len(running) != 0 {
			t.Error("duties without a claim")
		}
		log.answers <- nil
		synctest.Wait()
		if len(running) != 1 || running[0] != 20 {
			t.Errorf("running under %v", running)
		}
		l.observe(elected(7, 3))
		synctest.Wait()
		if len(running) != 0 {
			t.Error("duties after the tenure")
		}
		l.observe(elected(1, 4))
		log.answers <- nil
		synctest.Wait()
		l.stop()
		if len(running) != 0 {
			t.Error("duties after the stop")
		}
	})
}
