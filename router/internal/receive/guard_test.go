package receive

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestPlacesAreSharedByTenants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(8, 8, prometheus.NewCounter(prometheus.CounterOpts{Name: "x"}))
		var mu sync.Mutex
		var order []string
		enter := func(tenant string) {
			go func() {
				err := l.enter(t.Context(), tenant)
				mu.Lock()
				defer mu.Unlock()
				if err != nil {
					tenant += " refused"
				}
				order = append(order, tenant)
			}()
			synctest.Wait()
		}
		for range 13 {
			enter("a")
		}
		if fmt.Sprint(order) != "[a a a a a a a refused]" {
			t.Errorf("one tenant: %v", order)
		}
		order = nil
		for range 4 {
			enter("b")
		}
		if fmt.Sprint(order) != "[b b]" {
			t.Errorf("the other one beside: %v", order)
		}
		order = nil
		for range 3 {
			l.leave("a")
			synctest.Wait()
		}
		if fmt.Sprint(order) != "[b b a]" {
			t.Errorf("places went to %v, want them with who has the fewest", order)
		}
		for range 5 {
			l.leave("a")
		}
		synctest.Wait()
	})
}

func TestWaitingRequestCanBeCancelled(t *testing.T) {
	l := newLimiter(1, 1, prometheus.NewCounter(prometheus.CounterOpts{Name: "x"}))
	if err := l.enter(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	// Repeat, to show that a cancelled request frees its place in the queue.
	for range 3 {
		if err := l.enter(ctx, "a"); status.Code(err) != codes.Canceled {
			t.Errorf("a request that was cancelled while it waited: %v", err)
		}
	}
	l.leave("a")
	if err := l.enter(t.Context(), "a"); err != nil {
		t.Errorf("the place was lost: %v", err)
	}
}
