package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// nameserver answers each lookup with the next response that the test sends: addresses, or none for an error.
type nameserver struct {
	responses chan []string
	lookups   atomic.Int32
}

func newResolver(t *testing.T) (*Resolver, *nameserver) {
	n := &nameserver{responses: make(chan []string, 1)}
	t.Cleanup(func() { close(n.responses) })
	return New(func(ctx context.Context, _, _ string) (ips []netip.Addr, err error) {
		n.lookups.Add(1)
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case response := <-n.responses:
			if len(response) == 0 {
				return nil, errors.New("server misbehaving")
			}
			for _, ip := range response {
				ips = append(ips, netip.MustParseAddr(ip))
			}
			return ips, nil
		}
	}), n
}

func TestLastGoodAddressesAreKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, server := newResolver(t)
		expect := func(want string, wait time.Duration) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			start := time.Now()
			ips, err := r.LookupNetIP(ctx, "ip", "a.test")
			if got := fmt.Sprint(ips, err); !strings.Contains(got, want) || time.Since(start) != wait {
				t.Fatalf("got %s after %s, want %s after %s", got, time.Since(start), want, wait)
			}
		}
		// The first lookup continues after its callers time out, and the next caller gets its result.
		expect("lookup a.test: no response", 2*time.Second)
		expect("lookup a.test: no response", 2*time.Second)
		server.responses <- []string{"::ffff:10.0.0.1"}
		synctest.Wait()
		if problem := r.Problems()["a.test"]; problem != "the lookup took 4s" || server.lookups.Load() != 1 {
			t.Errorf("%d lookups, problem %q", server.lookups.Load(), problem)
		}
		expect("[10.0.0.1] <nil>", freshWait)
		expect("[10.0.0.1] <nil>", 0)

		// After a failed lookup, the last good addresses are still returned.
		server.responses <- nil
		synctest.Wait()
		server.responses <- nil
		expect("[10.0.0.1] <nil>", 0)
		if problem := r.Problems()["a.test"]; problem != "server misbehaving" {
			t.Errorf("problem %q", problem)
		}

		// A successful lookup replaces the cached addresses at once.
		server.responses <- []string{"10.0.0.2"}
		expect("[10.0.0.2] <nil>", 0)
		if problems := r.Problems(); len(problems) > 0 {
			t.Errorf("problems after the recovery: %v", problems)
		}
	})
}

func TestNamesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(func(context.Context, string, string) ([]netip.Addr, error) { return nil, nil })
		r.Prefetch("10.0.0.1:1")
		for i := range maxNames + 1 {
			time.Sleep(time.Millisecond)
			r.Prefetch(fmt.Sprintf("n%d.test:1", i))
		}
		synctest.Wait()
		if problems := r.Problems(); len(problems) != maxNames || problems["n0.test"] != "" {
			t.Errorf("%d names are kept; the oldest: %q", len(problems), problems["n0.test"])
		}
	})
}

func TestConnectionToAnEarlierAddress(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	address := fmt.Sprintf("a.test:%d", listener.Addr().(*net.TCPAddr).Port)
	for now, wantClosed := range map[string]bool{"127.0.0.1": false, "127.0.0.2": true} {
		r, server := newResolver(t)
		server.responses <- []string{"127.0.0.3", "127.0.0.1"} // nothing listens at the first one
		if _, err := r.LookupNetIP(t.Context(), "ip", "a.test"); err != nil {
			t.Fatal(err)
		}
		conn, unconfirmed, err := r.dial(t.Context(), net.Dialer{}, address, netip.Addr{})
		if err != nil || unconfirmed == nil {
			t.Fatalf("with a silent nameserver: %v, pending lookup %v", err, unconfirmed)
		}
		defer conn.Close()
		server.responses <- []string{now}
		r.confirm(conn.(*net.TCPConn), "a.test", unconfirmed)
		if closed := isClosed(conn.(*net.TCPConn)); closed != wantClosed {
			t.Errorf("the name is now at %s: closed %v, want %v", now, closed, wantClosed)
		}
	}
}
