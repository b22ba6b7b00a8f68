package raft

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// heldRounds completes each ReadIndex round when the test releases it, and returns a distinct request for each.
type heldRounds struct {
	begun   atomic.Int32
	reads   []int
	release chan error
}

func (h *heldRounds) ask(reads int) (*dragonboat.RequestState, error) {
	h.begun.Add(1)
	h.reads = append(h.reads, reads)
	if err := <-h.release; err != nil {
		return nil, err
	}
	return &dragonboat.RequestState{}, nil
}

func TestBarrierSharesRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &heldRounds{release: make(chan error)}
		b := &barrier{ask: h.ask, limit: 1}
		var finished atomic.Int32
		read := func() {
			if _, err := b.wait(t.Context()); err != nil {
				t.Error(err)
			}
			finished.Add(1)
		}
		go read()
		synctest.Wait()
		for range 100 {
			go read()
		}
		synctest.Wait()
		// The reads that came after the first round began must not end with it.
		h.release <- nil
		synctest.Wait()
		if got := finished.Load(); got != 1 {
			t.Fatalf("%d reads ended with the first round, want the one that came before it", got)
		}
		h.release <- nil
		synctest.Wait()
		if got := finished.Load(); got != 101 || h.begun.Load() != 2 || h.reads[0] != 1 || h.reads[1] != 100 {
			t.Errorf("%d reads ended after %d rounds of %v reads", got, h.begun.Load(), h.reads)
		}
		go read() // a read on an idle barrier starts a new round
		synctest.Wait()
		h.release <- nil
		b.close()
		b.drain()
		if _, err := b.wait(t.Context()); !errors.Is(err, fault.ErrNotReady) {
			t.Errorf("after close: %v", err)
		}
	})
}

// Below the limit a read waits for no other read's round.
func TestReadsStartTheirRoundsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const network = 20 * time.Millisecond
		b := &barrier{limit: roundsMax, ask: func(int) (*dragonboat.RequestState, error) {
			time.Sleep(network) // in simulated time
			return nil, nil
		}}
		var reads sync.WaitGroup
		for i := range roundsMax + 1 {
			reads.Go(func() {
				began := time.Now()
				_, _ = b.wait(t.Context())
				if took := time.Since(began); took < network || (took > network) != (i == roundsMax) {
					t.Errorf("read %d takes %s", i, took)
				}
			})
			time.Sleep(time.Millisecond)
		}
		reads.Wait()
	})
}

func TestRoundServesOnlyEarlierReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked, ended := make(chan chan error), make(chan int, roundsMax)
		b := &barrier{limit: roundsMax, ask: func(int) (*dragonboat.RequestState, error) {
			outcome := make(chan error)
			asked <- outcome
			return nil, <-outcome
		}}
		var rounds []chan error
		for i := range 4 {
			go func() {
				if _, err := b.wait(t.Context()); (err == nil) != (i == 0 || i == 2) {
					t.Errorf("read %d ends with %v", i, err)
				}
				ended <- i
			}()
			rounds = append(rounds, <-asked)
		}
		rounds[1] <- fault.ErrNotReady
		<-ended
		rounds[2] <- nil
		if synctest.Wait(); len(ended) != 2 {
			t.Errorf("the third round has served %d reads, want the first and the third", len(ended))
		}
		rounds[0] <- fault.ErrNotReady
		rounds[3] <- fault.ErrNotReady
		synctest.Wait()
	})
}

func TestBarrierReadersLeaveAndFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &heldRounds{release: make(chan error)}
		b := &barrier{ask: h.ask, limit: 1}
		failed := make(chan error, 2)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { _, err := b.wait(ctx); failed <- err }()
		synctest.Wait()
		cancel()
		if err := <-failed; !errors.Is(err, context.Canceled) {
			t.Errorf("a reader that leaves: %v", err)
		}
		go func() { _, err := b.wait(t.Context()); failed <- err }()
		synctest.Wait()
		h.release <- fault.ErrNotReady // the reads that needed this round have already ended
		h.release <- fault.ErrNotReady
		if err := <-failed; !errors.Is(err, fault.ErrNotReady) {
			t.Errorf("a round that fails: %v", err)
		}
		b.drain()
	})
}

// forgetful accepts ReadIndex requests and never completes them, as dragonboat does if the replica stops between two worker
// steps.
type forgetful struct{}

func (forgetful) ReadIndex(uint64, time.Duration) (*dragonboat.RequestState, error) {
	return &dragonboat.RequestState{}, nil
}

// If dragonboat drops a ReadIndex request, the waiting reads still fail and the replica can still stop.
func TestForgottenRoundEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &Replica{
			GroupID: 1, indexer: forgetful{}, leader: &leadership{}, roundTimeout: readIndexTimeout(50 * time.Millisecond),
			metrics: NewMetrics().group(1),
		}
		g.reads = &barrier{ask: g.readIndex, limit: 1}
		read := make(chan error, 1)
		go func() { _, err := g.reads.wait(t.Context()); read <- err }()
		synctest.Wait()
		g.reads.close()
		began := time.Now()
		g.reads.drain()
		if took := time.Since(began); took > g.roundTimeout {
			t.Errorf("stopping took %s, a round has %s", took, g.roundTimeout)
		}
		if err := <-read; !errors.Is(err, fault.ErrNotReady) {
			t.Errorf("the read ended with %v", err)
		}
	})
}

// delays ends each ReadIndex request after the next of its delays. It loses those with a delay of 0.
type delays []time.Duration

func (d *delays) ReadIndex(uint64, time.Duration) (*dragonboat.RequestState, error) {
	//lint:ignore SA1019 There is no other way to give a request the channel that ResultC returns.
	request := &dragonboat.RequestState{CompletedC: make(chan dragonboat.RequestResult, 1)}
	if delay := (*d)[0]; delay > 0 {
		time.AfterFunc(delay, func() { request.ResultC() <- dragonboat.RequestResult{} })
	}
	*d = (*d)[1:]
	return request, nil
}

func TestRoundResendsItsRequestOnce(t *testing.T) {
	const ms = time.Millisecond
	for want, requests := range map[time.Duration]delays{
		400 * ms: {400 * ms}, 501 * ms: {0, ms}, 700 * ms: {700 * ms, 0}, 2000 * ms: {0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &Replica{
				indexer: &requests, leader: &leadership{}, roundTimeout: 2 * time.Second, metrics: NewMetrics().group(1),
			}
			began := time.Now()
			_, _ = g.readIndex(1) // Only dragonboat can make a result that is a success.
			if took := time.Since(began); took != want || len(requests) > 0 {
				t.Errorf("the round took %s, want %s; %d requests were not sent", took, want, len(requests))
			}
		})
	}
}
