package reads

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/shardgroup/overrides"
	"github.com/skerrydb/skerry/statemachine"
)

func testLimits(change func(*Options)) *limits {
	o := Options{MaxReads: 1, MaxQueuedReads: 2, MaxAnswersBytes: MaxAnswerBytes, QueryTimeout: time.Second}
	if change != nil {
		change(&o)
	}
	return newLimits(o, newMetrics(), newReadUsage(zap.NewNop()))
}

func TestReadsAreBoundedInNumber(t *testing.T) {
	l := testLimits(nil)
	for range 3 {
		if err := l.enter(readKind{"", "blocks"}, 2); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.enter(readKind{"", "blocks"}, 2); !errors.Is(err, fault.ErrOverloaded) || !strings.Contains(err.Error(), "3 reads are running or queued") {
		t.Errorf("the fourth: %v", err)
	}
	l.leave(readKind{"", "blocks"}, 2)
	if err := l.enter(readKind{"", "blocks"}, 2); err != nil {
		t.Errorf("after one left: %v", err)
	}
}

func TestOneTenantLeavesPlacesToOthers(t *testing.T) {
	l := testLimits(func(o *Options) { o.MaxReads, o.MaxQueuedReads = 4, 4 })
	let := map[string]int{}
	for _, tenant := range []string{"a", "b"} {
		for range 10 {
			if l.enter(readKind{tenant, "blocks"}, 2) == nil {
				let[tenant]++
			}
		}
	}
	if let["a"] != 6 || let["b"] != 2 {
		t.Errorf("let in %v", let)
	}
	for range 6 {
		l.leave(readKind{"a", "blocks"}, 2)
	}
	if l.entered != 2 || len(l.tenants) != 1 || len(l.asked) != 1 {
		t.Errorf("%d are left, of %v", l.entered, l.tenants)
	}
}

// A tenant's own limits apply to that tenant, and do not affect the others.
func TestOwnLimitsOfATenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := testLimits(func(o *Options) { o.MaxReads, o.MaxQueuedReads = 4, 4 })
		l.own = func(tenant string) overrides.ReadLimits {
			if tenant != "a" {
				return overrides.ReadLimits{}
			}
			return overrides.ReadLimits{AtATime: new(uint64(1)), AnswerBytes: new(uint64(1000)), Time: new(10 * time.Millisecond)}
		}
		for tenant, most := range map[string]int{"a": 1, "b": 6} {
			for range most {
				if err := l.enter(readKind{tenant, "blocks"}, 2); err != nil {
					t.Errorf("%q: %v", tenant, err)
				}
			}
		}
		if err := l.enter(readKind{"a", "blocks"}, 2); !errors.Is(err, fault.ErrOverloaded) ||
			!strings.Contains(err.Error(), `tenant "a" has reached its limit of 1 concurrent`) {
			t.Errorf("a second read: %v", err)
		}
		compaction := readKind{"a", "metadata"}
		if err := l.enter(compaction, 2); err != nil {
			t.Errorf("what compaction reads: %v", err)
		}
		_, err := l.within(t.Context(), compaction, turns.Likeness{}, func(ctx context.Context, grown growth) (any, error) {
			time.Sleep(100 * time.Millisecond)
			return nil, errors.Join(turns.Await(ctx), grown(1001))
		})
		if err != nil {
			t.Errorf("a large and long one: %v", err)
		}
		l.leave(compaction, 2)
		if err := l.enter(readKind{"a", "blocks"}, 3); err != nil {
			t.Errorf("the same question, to another group: %v", err)
		}
		for tenant, own := range map[string]bool{"a": true, "b": false, "": false} {
			_, err := l.within(t.Context(), readKind{tenant, "blocks"}, turns.Likeness{}, func(_ context.Context, grown growth) (any, error) { return nil, grown(1001) })
			if errors.Is(err, statemachine.ErrTooLarge) != own || err != nil && !own {
				t.Errorf("a large answer to %q: %v", tenant, err)
			}
			_, err = l.within(t.Context(), readKind{tenant, "blocks"}, turns.Likeness{}, func(ctx context.Context, _ growth) (any, error) {
				time.Sleep(100 * time.Millisecond)
				return nil, turns.Await(ctx)
			})
			if errors.Is(err, fault.ErrTooSlow) != own || err != nil && !own {
				t.Errorf("a long read of %q: %v", tenant, err)
			}
		}
	})
}

// A response reserves memory as it grows. Two large responses exceed the limit, but a large and a small one fit.
func TestAnswersAreBoundedInBytes(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // With one processor, the nested reads would wait for each other's turn.
	synctest.Test(t, func(t *testing.T) {
		l := testLimits(func(o *Options) { o.MaxReads = 3 })
		answer := func(size uint64, then func()) error {
			_, err := l.within(t.Context(), readKind{"a", "blocks"}, turns.Likeness{}, func(_ context.Context, grown growth) (any, error) {
				for bytes := uint64(0); bytes < size; bytes += 100 << 10 {
					if err := grown(bytes); err != nil {
						return nil, fmt.Errorf("index: %w", err)
					}
				}
				then()
				return nil, nil
			})
			return err
		}
		refused := func() {
			begun := time.Now()
			if err := answer(MaxAnswerBytes/2, func() {}); !wirecodec.IsNoMemory(fault.ToStatus(err, 2)) ||
				!strings.Contains(err.Error(), "narrow the time range") || time.Since(begun) < 15*time.Second || l.usage.this.refused != 1 {
				t.Errorf("the third large one: %v after %s", err, time.Since(begun))
			}
			if err := answer(10<<10, func() {}); err != nil {
				t.Errorf("a small one: %v", err)
			}
		}
		second := func() {
			if err := answer(MaxAnswerBytes, refused); err != nil {
				t.Errorf("the second: %v", err)
			}
		}
		if err := answer(MaxAnswerBytes/8, second); err != nil {
			t.Errorf("the first: %v", err)
		}
		if used, _, _ := l.memory.Used(); used != 0 || l.turns.Working() != 0 {
			t.Errorf("%d bytes are left, %d reads at work", used, l.turns.Working())
		}
	})
}

func TestReadsAreBoundedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := testLimits(nil)
		slow := func(ctx context.Context, _ growth) (any, error) {
			for {
				time.Sleep(time.Millisecond)
				if err := turns.Await(ctx); err != nil {
					return nil, fmt.Errorf("index: %w", err)
				}
			}
		}
		start := time.Now()
		if _, err := l.within(t.Context(), readKind{"a", "blocks"}, turns.Likeness{}, slow); !errors.Is(err, fault.ErrTooSlow) ||
			time.Since(start).Round(10*time.Millisecond) != time.Second {
			t.Errorf("ended after %s with %v", time.Since(start), err)
		}
		// If the caller's own deadline expires, the error is DeadlineExceeded and not the node's ErrTooSlow.
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
		defer cancel()
		if _, err := l.within(ctx, readKind{"a", "blocks"}, turns.Likeness{}, slow); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, fault.ErrTooSlow) {
			t.Errorf("the caller's deadline: %v", err)
		}
	})
}

func TestGetTenantHasPlacesOfItsOwn(t *testing.T) {
	l := testLimits(nil)
	for l.enter(readKind{"", "blocks"}, 2) == nil {
	}
	admitted := 0
	for l.enter(readKind{"a", "tenants"}, 2) == nil && admitted < 10 {
		admitted++
	}
	l.leave(readKind{"a", "tenants"}, 2)
	if err := l.enter(readKind{"a", "tenants"}, 2); err != nil || admitted != 3 || l.entered != 3 {
		t.Errorf("admitted %d beside %d other reads, and after one left: %v", admitted, l.entered, err)
	}
}

// This tests that workers' reads fall under the invariant queries-do-not-starve-compaction.
func TestWorkersReadPassesAWaitingQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := testLimits(func(o *Options) { o.MaxReads = 1 })
		running := make(chan string)
		for _, kind := range []string{queryLabels, queryBlocks, getBlocks} {
			go func() {
				_, err := l.within(t.Context(), readKind{"a", kind}, turns.Likeness{}, func(context.Context, growth) (any, error) {
					running <- kind
					return nil, nil
				})
				if err != nil {
					t.Error(err)
				}
			}()
			synctest.Wait()
		}
		for _, want := range []string{queryLabels, getBlocks, queryBlocks} {
			if got := <-running; got != want {
				t.Errorf("the read of %s runs, want that of %s", got, want)
			}
		}
		synctest.Wait()
	})
}

func TestOperatorsReadsOutlastTheQueryTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := testLimits(nil)
		for kind, want := range map[string]error{operations: nil, queryBlocks: fault.ErrTooSlow} {
			_, err := l.within(t.Context(), readKind{kind: kind}, turns.Likeness{}, func(ctx context.Context, _ growth) (any, error) {
				time.Sleep(10 * time.Minute)
				return nil, turns.Await(ctx)
			})
			if !errors.Is(err, want) {
				t.Errorf("%s: %v", kind, err)
			}
		}
	})
}
