package suite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/internal/retry"
)

const (
	// failoverWriters is the number of callers that add blocks in the crash and failover steps.
	failoverWriters = 16
	// answerLimit is how long to wait for a server's first successful response.
	answerLimit = 2 * time.Minute
)

// crashes repeatedly kills and restarts all processes, and measures the time from the start to the first correct response. It adds
// blocks before each kill, so that the server has a log to replay.
func (b *bed) crashes() error {
	kind := scenario.Kinds(b.g)[0]
	kind.Queries = kind.Queries[:1]
	if err := b.rounds(Crash, func(round int) (map[string]uint64, error) { return b.crash(kind, round) }); err != nil {
		return err
	}
	return b.session.CheckBytes(b.ctx)
}

func (b *bed) crash(kind scenario.Kind, round int) (map[string]uint64, error) {
	blocks := b.session.Added()
	m, err := b.session.Write(b.ctx, b.paced(failoverWriters))
	if err := b.note(result.Run{Scenario: Write, Callers: failoverWriters, Repetition: round, Blocks: blocks}, m, err); err != nil {
		return nil, err
	}
	// Query once now, so that the expected response is calculated outside the measured time.
	if err := b.answered(kind); err != nil {
		return nil, err
	}
	if err := b.cluster.Kill(); err != nil {
		return nil, err
	}
	var ready time.Duration
	began := time.Now()
	m, err = pace.Run(b.ctx, pace.Options{Callers: 1, Calls: 1}, func(context.Context, int, uint64) (func() error, error) {
		if _, err := b.start(); err != nil {
			return nil, err
		}
		ready = time.Since(began)
		return nil, b.answered(kind)
	})
	took := time.Since(began)
	if err := b.note(result.Run{Scenario: "kill to first answer", Callers: 1, Repetition: round, Blocks: b.session.Added()}, m, err); err != nil {
		return nil, err
	}
	return map[string]uint64{"ready_ms": milliseconds(ready), "first_answer_ms": milliseconds(took)}, nil
}

// answered retries one query until it succeeds, and returns an error if the response is wrong.
func (b *bed) answered(kind scenario.Kind) error {
	for began := time.Now(); ; {
		m, _, err := b.session.Ask(b.ctx, kind, pace.Options{Callers: 1, Calls: 1})
		if err != nil {
			return err
		}
		s, err := m.Summary()
		switch {
		case err != nil:
			return err
		case s.Wrong > 0:
			return errors.New(s.WrongExamples[0])
		case s.Answered > 0:
			return nil
		case time.Since(began) > answerLimit:
			return fmt.Errorf("no successful response within %s: %s", answerLimit, s.ErrorExamples[0])
		}
	}
}

// failover kills the node that leads the most stream groups, while callers add blocks. No acknowledged block may be lost.
func (b *bed) failover(round int) (map[string]uint64, error) {
	// Wait for leaders first, so that no earlier election counts as a gap.
	if _, err := b.cluster.Leader(b.ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(b.ctx)
	defer cancel()
	killed := make(chan error, 1)
	// The leader is killed halfway through the run. Calls that are in flight at the end of the run are awaited.
	go func() { killed <- b.killLeader(ctx, b.Size.Duration/2) }()
	blocks := b.session.Added()
	m, gaps, err := b.session.Insist(b.ctx, b.paced(failoverWriters))
	if err = b.note(result.Run{Scenario: "failover write", Callers: failoverWriters, Repetition: round, Blocks: blocks}, m, err); err != nil {
		cancel()
		return nil, errors.Join(err, <-killed)
	}
	if err := <-killed; err != nil {
		return nil, err
	}
	back := time.Now()
	if _, err := b.start(); err != nil {
		return nil, err
	}
	details := map[string]uint64{"gap_ms": milliseconds(gaps.All), "shard_gap_ms": milliseconds(gaps.Shard), "back_ms": milliseconds(time.Since(back))}
	return details, errors.Join(b.session.Settle(b.ctx), b.session.CheckBytes(b.ctx))
}

// killLeader kills the leader of the stream groups after a delay. It chooses the node only then, because the cluster
// moves leaders to a node that has just come back.
func (b *bed) killLeader(ctx context.Context, delay time.Duration) error {
	if !retry.Pause(ctx, delay) {
		return ctx.Err()
	}
	leader, err := b.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	return b.cluster.KillNode(leader)
}

// replica destroys a node and its data, replaces it, and measures the time until the new node has caught up.
func (b *bed) replica() (map[string]uint64, error) {
	began := time.Now()
	if err := b.cluster.Replace(b.ctx); err != nil {
		return nil, err
	}
	details := map[string]uint64{"caught_up_ms": milliseconds(time.Since(began))}
	if err := b.connect(b.cluster.Addresses()); err != nil {
		return nil, err
	}
	return details, b.session.CheckBytes(b.ctx)
}
