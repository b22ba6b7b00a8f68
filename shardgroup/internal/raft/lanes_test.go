package raft

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This tests the invariant writes-pass-background-work.
func TestWritesPassBackgroundWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, log := newTestBatcher()
		propose := func(ctx context.Context, name string, kind raftlogv1.Kind, size int) {
			command := &raftlogv1.Command{Kind: kind, RequestId: []byte(name), Payload: make([]byte, size)}
			go func() { _, _ = b.propose(ctx, command, nil) }()
			synctest.Wait()
		}
		propose(t.Context(), "a", raftlogv1.Kind_KIND_ADD_BLOCK, 1)
		propose(t.Context(), "D", raftlogv1.Kind_KIND_DELETE_TENANT, 1)
		propose(t.Context(), "S", raftlogv1.Kind_KIND_SWEEP_ORPHANS, 1)
		propose(t.Context(), "T", raftlogv1.Kind_KIND_ACK_TRANSFERS, pieceBytes/2)
		propose(t.Context(), "T", raftlogv1.Kind_KIND_ACK_TRANSFERS, pieceBytes/2)
		propose(InBackground(t.Context()), "L", raftlogv1.Kind_KIND_ADD_BLOCK, 1)
		propose(t.Context(), "m", raftlogv1.Kind_KIND_MOVE_RANGE, 1)
		propose(t.Context(), "a", raftlogv1.Kind_KIND_ADD_BLOCK, 1)
		close(log.release)
		synctest.Wait()
		got := make([]string, len(log.entries))
		for i, entry := range log.entries {
			for _, command := range entry.Commands {
				got[i] += string(command.RequestId)
			}
		}
		if want := []string{"a", "Dma", "S", "T", "TL"}; !slices.Equal(got, want) {
			t.Errorf("the entries are %q, want %q", got, want)
		}
	})
}

func TestSlowCommitsAreNoPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, log := newTestBatcher()
		size := 0
		commit := func(took time.Duration, times int) float64 {
			for range times {
				time.AfterFunc(took, func() { log.release <- nil })
				_, _ = b.propose(t.Context(), payload(size, 0), nil)
			}
			return b.pace.Pressure()
		}
		commit(time.Millisecond, 1)
		size = pieceBytes
		if pressure := commit(600*time.Millisecond, 70); pressure < 1 || b.commits.pieceScale() != 1 {
			t.Errorf("slow pieces make a pressure of %g", pressure)
		}
		size = 0
		if pressure := commit(600*time.Millisecond, 70); pressure > 0.01 || b.commits.pieceScale() != pieceScaleMax {
			t.Errorf("a disk that stays slow makes a pressure of %g", pressure)
		}
	})
}
