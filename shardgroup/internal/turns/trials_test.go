package turns

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

// throttled is a machine whose short and long turns share a limit of 0.2 CPUs, as in a container.
type throttled struct {
	*machine
	began time.Time
	// owed is the time since began by which the limit has earned all work so far.
	owed time.Duration
}

func (m *throttled) work(cost time.Duration) {
	const period = 100 * time.Millisecond
	m.mu.Lock()
	m.owed = max(m.owed, time.Since(m.began).Truncate(period)) + 5*cost
	wait := m.owed.Truncate(period) - time.Since(m.began)
	m.mu.Unlock()
	time.Sleep(max(cost, wait))
}

// page runs ten reads of 4 ms, of which the router lets atOnce run at a time.
func (m *throttled) page(tenant string, atOnce int) bool {
	ctx, cancel := context.WithTimeout(m.t.Context(), 20*time.Second)
	defer cancel()
	var all sync.WaitGroup
	var started atomic.Int64
	for range atOnce {
		all.Go(func() {
			for started.Add(1) <= 10 {
				r, err := m.Begin(ctx, Request{Tenant: tenant, Allowed: time.Minute, Like: Likeness{Group: 1}})
				if err != nil {
					return
				}
				for steps := 0; steps < 8 && r.AwaitTurn() == nil; steps++ {
					m.work(time.Millisecond / 2)
				}
				r.End()
			}
		})
	}
	all.Wait()
	return ctx.Err() == nil
}

// This tests the invariant overload-still-serves-pages with reads that are not much longer than their first turn. The node
// has time for five pages a second, and is asked for 12.5.
func TestTooManyCheapPages(t *testing.T) {
	slowtest.Skip(t)
	for _, test := range []struct{ tenants, atOnce int }{{1, 10}, {1000, 10}, {1000, 7}} {
		synctest.Test(t, func(t *testing.T) {
			m := &throttled{machine: newMachine(t, 2, false), began: time.Now()}
			var served atomic.Int64
			for n := range 500 {
				m.ending.Go(func() {
					ok := m.page(fmt.Sprint(n%test.tenants), test.atOnce)
					if at := time.Since(m.began); ok && at >= 20*time.Second && at < 40*time.Second {
						served.Add(1)
					}
				})
				time.Sleep(80 * time.Millisecond)
			}
			m.ending.Wait()
			share := float64(served.Load()) / 100
			t.Logf("%+v: %.2f of the capacity is served", test, share)
			if share < 0.75 {
				t.Error("want at least 0.75")
			}
		})
	}
}

// A read loses its first turn only to a long read that is like it, and only if its tenant is late.
func TestWhichReadsKeepTheirFirstTurn(t *testing.T) {
	hour, month := Likeness{Group: 1, Span: 22}, Likeness{Group: 1, Span: 32}
	for name, test := range map[string]struct {
		after       time.Duration
		tenant      string
		first, then Likeness
		cost        time.Duration
		loses       bool
	}{
		"like a long read":     {2 * lateAfter, "flood", month, month, time.Second, true},
		"like a short read":    {2 * lateAfter, "flood", month, month, step, false},
		"a shorter time range": {2 * lateAfter, "flood", month, hour, time.Second, false},
		"not a query":          {2 * lateAfter, "flood", Likeness{}, Likeness{}, time.Second, false},
		"another tenant":       {2 * lateAfter, "other", month, month, time.Second, false},
		"no read is late":      {lateAfter / 2, "flood", month, month, time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMachine(t, 2, true)
			m.ending.Go(func() { m.page("flood", 8, time.Second) })
			time.Sleep(test.after)
			m.run(Request{Tenant: test.tenant, Like: test.first}, "first", test.cost)
			synctest.Wait()
			r, err := m.Begin(t.Context(), Request{Tenant: test.tenant, Like: test.then})
			if err != nil {
				t.Fatal(err)
			}
			if (r.kind == long) != test.loses {
				t.Errorf("%s: the read has lost its first turn: %t", name, !test.loses)
			}
			r.End()
			m.ending.Wait()
		})
	}
}

// Callers may leave while their reads have a trial, or wait for one.
func TestTrialOutlastsItsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		m.ending.Go(func() { m.page("a", 8, time.Second) })
		time.Sleep(2 * lateAfter)
		q := Request{Tenant: "a", Like: Likeness{Group: 1}}
		m.read("b", "holds the slot", shortTurn)
		for i := range 2 {
			synctest.Wait()
			m.ending.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(2-i)*step)
				defer cancel()
				if _, err := m.Begin(ctx, q); err == nil {
					t.Error("a read got a turn, although the slot is taken")
				}
			})
		}
		synctest.Wait()
		m.run(q, "stays", step)
		m.ending.Wait()
		if m.took["stays"] > 2*shortTurn || m.Working()+m.Waiting()+len(m.tenants) > 0 {
			t.Errorf("the reads took %v; %d work, and %d wait", m.took, m.Working(), m.Waiting())
		}
	})
}

// A full router sends the last queries of a page only when the first have ended.
func TestChosenPageKeepsItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		for tenant := range 2 * crowdTenants {
			m.ending.Go(func() { m.page(fmt.Sprint(tenant), 1, time.Second) })
		}
		time.Sleep(2 * lateAfter)
		m.ending.Go(func() {
			time.Sleep(step)
			m.page("a", 1, burstSpan/2)
		})
		m.page("a", 1, burstSpan)
		began := time.Now()
		if !m.page("a", 1, burstSpan/2) || time.Since(began) > 2*burstSpan {
			t.Errorf("the page's last read took %s", time.Since(began))
		}
		m.ending.Wait()
	})
}
