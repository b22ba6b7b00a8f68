package raft

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Each case queues some commands while an entry with adds is in flight, and more after it. The test's clock only advances when
// every goroutine is blocked, so the delay of the next entry is exact.
func TestBusyGroupsLinger(t *testing.T) {
	add := &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK}
	large := &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK, Payload: make([]byte, maxEntryBytes)}
	other := &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_ACK_TRANSFERS}
	adds := func(n int) []*raftlogv1.Command { return slices.Repeat([]*raftlogv1.Command{add}, n) }
	for name, c := range map[string]struct {
		last, during, after []*raftlogv1.Command
		wantDelay           time.Duration
		wantCommands        int
	}{
		"a quiet group":              {last: adds(busyAdds - 1), after: adds(1), wantCommands: 1},
		"busy with other commands":   {last: slices.Repeat([]*raftlogv1.Command{other}, busyAdds), after: adds(1), wantCommands: 1},
		"enough callers add again":   {last: adds(12), during: adds(2), after: adds(9), wantCommands: 11},
		"too few callers add again":  {last: adds(12), during: adds(2), after: adds(8), wantDelay: maxLinger, wantCommands: 10},
		"another command is queued":  {last: adds(busyAdds), during: append(adds(1), other), wantCommands: 2},
		"another command arrives":    {last: adds(busyAdds), after: append(adds(1), other), wantCommands: 2},
		"a whole entry is queued":    {last: adds(busyAdds), during: adds(maxEntryCommands), wantCommands: maxEntryCommands},
		"an add completes the entry": {last: adds(busyAdds), during: adds(maxEntryCommands - 1), after: adds(1), wantCommands: maxEntryCommands},
		"a large add is queued":      {last: adds(busyAdds), during: []*raftlogv1.Command{large}, wantCommands: 1},
		"a large add arrives":        {last: adds(busyAdds), after: []*raftlogv1.Command{large}, wantCommands: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, log := newTestBatcher()
				var calls sync.WaitGroup
				propose := func(commands ...*raftlogv1.Command) {
					for _, command := range commands {
						calls.Go(func() {
							if _, err := b.propose(t.Context(), command, nil); err != nil {
								t.Error(err)
							}
						})
						synctest.Wait()
					}
				}
				release := func() {
					log.release <- nil
					synctest.Wait()
				}
				propose(other) // this entry holds back the commands of c.last, so that they share the next one
				propose(c.last...)
				release()
				propose(c.during...)
				release()
				start := time.Now()
				propose(c.after...)
				release()
				if delay, sizes := time.Since(start), log.sizes(); delay != c.wantDelay || sizes[2] != c.wantCommands {
					t.Errorf("the third of the entries %v waited for %v, want %d commands after %v", sizes, delay, c.wantCommands, c.wantDelay)
				}
				close(log.release)
				calls.Wait()
				b.close()
			})
		})
	}
}

func TestClosingEndsLingering(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, log := newTestBatcher()
		results := make(chan error, busyAdds+2)
		propose := func(n int) {
			for range n {
				go func() {
					_, err := b.propose(t.Context(), &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK}, nil)
					results <- err
				}()
				synctest.Wait()
			}
		}
		propose(1 + busyAdds)
		close(log.release)
		// Callers get their results before the batcher lingers, not afterwards.
		start := time.Now()
		for range 1 + busyAdds {
			if err := <-results; err != nil {
				t.Fatal(err)
			}
		}
		propose(1)
		b.close()
		if err := <-results; !errors.Is(err, fault.ErrNotReady) || time.Since(start) != 0 {
			t.Errorf("the delayed add ended after %v with %v, want ErrNotReady at once", time.Since(start), err)
		}
	})
}
