package turns

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

// machine simulates a node with reads of given durations, and optionally with writes.
type machine struct {
	*Turns
	t      *testing.T
	ending sync.WaitGroup
	steps  atomic.Int64 // total steps of all reads

	mu    sync.Mutex
	most  [kinds]int // highest number of concurrent reads, by kind
	ended []string
	took  map[string]time.Duration
}

func newMachine(t *testing.T, processors int, busy bool) *machine {
	m := &machine{Turns: New(64), t: t, took: map[string]time.Duration{}}
	m.processors, m.yield = func() int { return processors }, func() {}
	begun := time.Now()
	m.disk.wantingCPU = func() int { return 1 }
	m.disk.processorTime = func() time.Duration { return time.Duration(processors) * time.Since(begun) * 9 / 10 }
	if busy {
		m.wrote.Store(time.Now().Add(time.Hour).UnixNano())
	}
	return m
}

// step is the time that a simulated read works between two calls of AwaitTurn.
const step = 100 * time.Microsecond

func (m *machine) read(tenant, name string, cost time.Duration) {
	m.run(Request{Tenant: tenant}, name, cost)
}

func (m *machine) run(q Request, name string, cost time.Duration) {
	q.Allowed = time.Minute
	m.ending.Go(func() {
		begun := time.Now()
		r, err := m.Begin(m.t.Context(), q)
		if err != nil {
			m.t.Error(err)
			return
		}
		defer r.End()
		for done := time.Duration(0); done < cost; done += step {
			m.mu.Lock()
			m.Turns.mu.Lock()
			m.most[r.kind] = max(m.most[r.kind], m.working[r.kind])
			m.Turns.mu.Unlock()
			m.mu.Unlock()
			time.Sleep(step)
			m.steps.Add(1)
			if err := r.AwaitTurn(); err != nil {
				m.t.Error(err)
				return
			}
		}
		if spent := r.Spent(); spent < cost || spent > cost+cost/10+step {
			m.t.Errorf("%s spent %s, not %s", name, spent, cost)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.ended = append(m.ended, name)
		m.took[name] = time.Since(begun)
	})
}

func TestLongReadsLeaveProcessorsToWrites(t *testing.T) {
	for _, c := range []struct {
		processors, busy int
	}{{1, 1}, {2, 1}, {4, 3}, {16, 12}} {
		for _, busy := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				m := newMachine(t, c.processors, busy)
				for i := range 50 {
					m.read("a", fmt.Sprint(i), 30*time.Millisecond)
				}
				m.ending.Wait()
				want := [kinds]int{short: 2 * c.processors, long: c.processors}
				if busy {
					want = [kinds]int{c.busy, c.busy}
				}
				if m.most != want {
					t.Errorf("%d processors, writes %t: %d reads at a time, want %d", c.processors, busy, m.most, want)
				}
			})
		}
	}
}

func TestShortReadsPassLongOnes(t *testing.T) {
	slowtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		for i := range 100 {
			m.read("a", fmt.Sprint("long ", i), time.Second)
		}
		time.Sleep(500 * time.Millisecond) // by now all reads are in long turns
		for i := range 100 {
			name := fmt.Sprint("short ", i)
			m.read("a", name, 500*time.Microsecond)
			time.Sleep(50 * time.Millisecond)
			m.mu.Lock()
			if took := m.took[name]; took != 500*time.Microsecond {
				t.Errorf("%s took %s beside long ones", name, took)
			}
			m.mu.Unlock()
		}
		m.ending.Wait()
	})
}

// With only one slot, a long read soon gives it up to a short read.
func TestShortReadsTakeTheOnlyPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, false)
		m.Turns.most = 1
		m.read("a", "long", time.Second)
		time.Sleep(500 * time.Millisecond)
		m.read("a", "short", step)
		m.ending.Wait()
		if took := m.took["short"]; took > leastTurn+2*step {
			t.Errorf("it took %s", took)
		}
	})
}

// Long reads yield after each slice, and short reads never do. The time spent yielding is not charged to the read, and the read
// still gets a share of the CPU.
func TestLongReadsYield(t *testing.T) {
	const cost = 100 * time.Millisecond
	for _, c := range []struct {
		others      time.Duration
		least, most int
	}{{0, 300, 400}, {4 * time.Millisecond, 90, 110}, {time.Second, 9, 11}} {
		synctest.Test(t, func(t *testing.T) {
			m, yields := newMachine(t, 2, false), 0
			m.yield = func() {
				yields++
				time.Sleep(c.others)
			}
			m.read("a", "short", shortTurn-step)
			m.ending.Wait()
			if yields > 0 {
				t.Error("a short read yields")
			}
			m.read("a", "long", cost)
			m.ending.Wait()
			if yields < c.least || yields > c.most {
				t.Errorf("others take %s: %d yields, want %d to %d", c.others, yields, c.least, c.most)
			}
		})
	}
}

func TestTenantsShareAlike(t *testing.T) {
	slowtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		for i := range 60 {
			m.read("many", fmt.Sprint("many ", i), time.Second)
		}
		time.Sleep(2 * time.Second)
		m.read("one", "one", time.Second)
		m.ending.Wait()
		if took := m.took["one"]; took > 2500*time.Millisecond {
			t.Errorf("the read of one second took %s beside 60 of another tenant", took)
		}
		if len(m.tenants) != 0 || m.Working() != 0 || m.Waiting() != 0 {
			t.Errorf("%d tenants, %d at work, %d waiting are left", len(m.tenants), m.Working(), m.Waiting())
		}
	})
}

// Reads that wait for the disk get extra slots, so that they can wait in parallel. CPU-bound reads do not.
func TestReadsMayWaitForTheDiskTogether(t *testing.T) {
	for _, c := range []struct {
		share    time.Duration // the part of each step that uses the CPU
		least    int           // expected minimum of concurrent reads
		most     int
		runnable int // Many runnable goroutines show that the process is throttled.
	}{{20, 10, 20, 1}, {1, 1, 1, 1}, {20, 1, 1, 5}} {
		synctest.Test(t, func(t *testing.T) {
			m := newMachine(t, 2, true)
			m.disk.processorTime = func() time.Duration { return time.Duration(m.steps.Load()) * step / c.share }
			m.disk.wantingCPU = func() int { return c.runnable }
			for i := range 64 {
				m.read("a", fmt.Sprint(i), 100*time.Millisecond)
			}
			m.ending.Wait()
			if most := m.most[long]; most < c.least || most > c.most {
				t.Errorf("one part of %d is work: %d reads at a time, want %d to %d", c.share, most, c.least, c.most)
			}
		})
	}
}

// A tenant that uses little time while there is spare capacity cannot claim all the unused time later.
func TestNobodySavesUpTime(t *testing.T) {
	slowtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 16, true)
		for i := range 10 {
			m.read("heavy", fmt.Sprint("heavy ", i), 2*time.Second)
		}
		m.read("light", "light", 2*time.Second) // this tenant always has a read in progress
		time.Sleep(1900 * time.Millisecond)
		for i := range 600 {
			m.read("light", fmt.Sprint("burst ", i), 100*time.Millisecond)
		}
		time.Sleep(50 * time.Millisecond)
		m.read("new", "new", 50*time.Millisecond)
		m.ending.Wait()
		if took := m.took["new"]; took > 250*time.Millisecond {
			t.Errorf("a new tenant's read of 50 ms took %s beside a burst of another's", took)
		}
	})
}

func TestAlikeReadsEndOneAfterTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 1, true)
		for i := range 16 {
			m.read("a", fmt.Sprint(i), 100*time.Millisecond)
		}
		m.ending.Wait()
		var took []time.Duration
		for _, d := range m.took {
			took = append(took, d)
		}
		slices.Sort(took)
		if took[0] > took[15]*3/4 {
			t.Errorf("the first ended after %s, the last after %s", took[0], took[15])
		}
	})
}

func TestNobodyWaitsForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 1, true)
		m.read("a", "long", 100*time.Millisecond)
		// Submit more short reads than the CPUs can serve.
		for i := range 5000 {
			m.read("a", fmt.Sprint("short ", i), 900*time.Microsecond)
			time.Sleep(800 * time.Microsecond)
			m.mu.Lock()
			ended := m.took["long"] > 0
			m.mu.Unlock()
			if ended {
				m.ending.Wait()
				return
			}
		}
		t.Error("the long read did not end")
		m.ending.Wait()
	})
}

func TestTheTimeOfAReadIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 1, true)
		const allowed = 50 * time.Millisecond
		for range 10 { // time spent waiting does not count towards the limit
			m.ending.Go(func() {
				r, err := m.Begin(t.Context(), Request{Tenant: "a", Allowed: allowed})
				if err != nil {
					t.Error(err)
					return
				}
				defer r.End()
				for err = r.AwaitTurn(); err == nil; err = r.AwaitTurn() {
					time.Sleep(step)
				}
				if !errors.Is(err, ErrSpent) || r.Spent() < allowed || r.Spent() > allowed+2*step {
					t.Errorf("ended after %s with %v", r.Spent(), err)
				}
			})
		}
		m.ending.Wait()
	})
}

// No slot is leaked when clients cancel at random moments, whether their reads are waiting or running.
func TestPlacesOfWhoLeavesAreGivenAway(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			m := newMachine(t, 1+random.IntN(3), seed%2 == 0)
			for i := range 50 {
				ctx, leave := context.WithTimeout(t.Context(), time.Duration(random.IntN(200))*time.Millisecond)
				cost := time.Duration(random.IntN(40)) * time.Millisecond
				m.ending.Go(func() {
					defer leave()
					r, err := m.Begin(ctx, Request{Tenant: fmt.Sprint(i % 3), Allowed: time.Minute})
					if err != nil {
						return
					}
					defer r.End()
					for done := time.Duration(0); done < cost && r.AwaitTurn() == nil; done += step {
						time.Sleep(step)
					}
				})
			}
			m.ending.Wait()
			if m.Working() != 0 || m.Waiting() != 0 || len(m.tenants) != 0 {
				t.Errorf("seed %d: %d at work, %d waiting, %d tenants are left", seed, m.Working(), m.Waiting(), len(m.tenants))
			}
			m.read("a", "after", time.Millisecond)
			m.ending.Wait()
		})
	}
}

// All segments belong to the empty tenant, which would otherwise get one share among all tenants.
func TestQueriesDoNotStarveCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		const jobs, cost = 20, 4 * time.Millisecond
		for i := range 400 {
			m.read(fmt.Sprint("tenant ", i%100), "query", cost)
		}
		synctest.Wait()
		for range jobs {
			m.run(Request{ForJob: true}, "job", cost)
		}
		m.ending.Wait()
		if took := m.took["job"]; took > 3*jobs*cost {
			t.Errorf("the last job's read took %s", took)
		}
	})
}

func TestCompactionDoesNotStarveQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		const cost = 4 * time.Millisecond
		for range 400 {
			m.run(Request{ForJob: true}, "job", cost)
		}
		time.Sleep(50 * time.Millisecond)
		m.read("a", "query", cost)
		m.ending.Wait()
		if took := m.took["query"]; took > 5*cost {
			t.Errorf("the query took %s", took)
		}
	})
}

// Reads that just exceed their short turn share the time slices, and so get the same part of a busy process as one long read.
func TestSmallReadsShareSlices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, 2, true)
		m.yield = func() { time.Sleep(30 * time.Millisecond) }
		const reads, beyond = 300, shortTurn / 2
		for i := range reads {
			m.read(fmt.Sprint("tenant ", i), "query", shortTurn+beyond)
		}
		m.ending.Wait()
		want := reads * beyond * (1 + slicePart)
		if took := m.took["query"]; took < want*9/10 || took > want*11/10 {
			t.Errorf("the reads took %s, want about %s", took, want)
		}
	})
}

// Waiting is the number of reads that wait for a turn.
func (t *Turns) Waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiting[short]) + len(t.waiting[long])
}
