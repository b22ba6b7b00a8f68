package turns

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// page runs some reads of one tenant at once, and reports whether all have ended within Pyroscope's timeout.
func (m *machine) page(tenant string, reads int, each time.Duration) bool {
	ctx, cancel := context.WithTimeout(m.t.Context(), 20*time.Second)
	defer cancel()
	var all sync.WaitGroup
	for range reads {
		all.Go(func() {
			r, err := m.Begin(ctx, Request{Tenant: tenant, Allowed: time.Minute, Like: Likeness{Group: 1}})
			if err != nil {
				return
			}
			defer r.End()
			for done := time.Duration(0); done < each && r.AwaitTurn() == nil; done += time.Millisecond {
				time.Sleep(time.Millisecond)
			}
		})
	}
	all.Wait()
	return ctx.Err() == nil
}

// This tests the invariant overload-still-serves-pages. The node has time for one page a second, and is asked for 2.5.
func TestTooManyPages(t *testing.T) {
	for _, tenants := range []int{1, 3, 12, 200} {
		synctest.Test(t, func(t *testing.T) {
			m := newMachine(t, 2, true)
			var served, slowest atomic.Int64
			for n := range 200 {
				m.ending.Go(func() {
					if m.page(fmt.Sprint(n%tenants), 10, 100*time.Millisecond) && n >= 75 && n < 150 {
						served.Add(1)
					}
				})
				if n%5 == 0 {
					m.ending.Go(func() {
						began := time.Now()
						m.page("small", 1, 5*time.Millisecond)
						slowest.Store(max(slowest.Load(), int64(time.Since(began))))
					})
				}
				time.Sleep(400 * time.Millisecond)
			}
			m.ending.Wait()
			share, small := float64(served.Load())/30, time.Duration(slowest.Load())
			t.Logf("%d tenants: %.2f of the capacity is served; a small tenant waits %s", tenants, share, small)
			if share < 0.75 || small > time.Second {
				t.Error("want at least 0.75, and at most a second")
			}
		})
	}
}

func TestFloodLeavesOtherTenantsTheirShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		m.ending.Go(func() { m.page("flood", 100, time.Second) })
		time.Sleep(2 * lateAfter)
		began := time.Now()
		if !m.page("other", 10, 50*time.Millisecond) || time.Since(began) > 1100*time.Millisecond {
			t.Errorf("a page of 0.5 s took %s", time.Since(began))
		}
		m.ending.Wait()
	})
}

// This tests the invariant queries-leave-room-for-a-backlog.
func TestShareOfQueries(t *testing.T) {
	for _, test := range []struct {
		starved    bool
		cost, want time.Duration
	}{
		{false, 3 * time.Second, 3 * time.Second},
		{true, 3 * time.Second, queryShare*3*time.Second - savedShare},
		{true, 400 * time.Millisecond, 400 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMachine(t, 2, true)
			m.ShareWhile(func() bool { return test.starved })
			m.ending.Go(func() {
				time.Sleep(test.want - 100*time.Millisecond)
				m.read("b", "short", step)
				m.run(Request{ForJob: true}, "job", 20*time.Millisecond)
			})
			began := time.Now()
			m.page("a", 1, test.cost)
			took := time.Since(began)
			m.ending.Wait()
			if (took-test.want).Abs() > test.want/10 || m.took["short"] > 2*shortTurn || m.took["job"] > 50*time.Millisecond {
				t.Errorf("%+v: the query took %s, and others %v", test, took, m.took)
			}
		})
	}
}
