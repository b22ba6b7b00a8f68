package compactor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

func TestSharedDecisionKeepsEachDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &pollQueue{turn: make(chan struct{}, 1), log: zap.NewNop(), pieceScale: func() int { return 1 }}
		patient := &waiter{ctx: t.Context(), done: make(chan struct{})}
		if err := q.add(patient); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		started := time.Now()
		await := func(ctx context.Context, serve func([]*waiter)) error {
			w := &waiter{ctx: ctx, done: make(chan struct{})}
			return errors.Join(q.add(w), q.await(ctx, w, serve, func() { t.Error("a failed decision has left jobs") }))
		}
		err := await(ctx, func([]*waiter) {
			time.Sleep(time.Minute)
			panic("on purpose")
		})
		if took := time.Since(started); !errors.Is(err, context.DeadlineExceeded) || took != time.Second {
			t.Errorf("the caller that has the turn gets %v after %v", err, took)
		}
		if <-patient.done; !errors.Is(patient.err, fault.ErrNotReady) {
			t.Errorf("the other poll gets %v", patient.err)
		}
		if err := await(t.Context(), func([]*waiter) {}); err != nil {
			t.Errorf("the next poll gets %v", err)
		}
	})
}
