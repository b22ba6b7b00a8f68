package dns

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"
)

// The nameserver keeps returning the old address, which drops packets. A dial that hangs there ends as soon as the node announces its
// new address. The connection is closed when the node announces a third address.
func TestExpectedAddressBeatsStaleNameserver(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	address, stale := net.JoinHostPort("node.test", port), netip.MustParseAddr("127.0.0.2")
	r := New(func(context.Context, string, string) ([]netip.Addr, error) { return []netip.Addr{stale}, nil })
	dialer := net.Dialer{ControlContext: func(ctx context.Context, _, to string, _ syscall.RawConn) error {
		if to != listener.Addr().String() {
			r.Expect("127.0.0.1", address)
			<-ctx.Done()
		}
		return ctx.Err()
	}}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	conn, err := r.DialNode(ctx, dialer, address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	before := r.expected("node.test")
	r.Expect("127.0.0.1", address)
	r.Expect("", address)
	if r.expected("node.test") != before {
		t.Error("an announcement without news has replaced the last one")
	}
	r.Expect("127.0.0.3", address)
	_ = conn.SetReadDeadline(time.Now().Add(30 * time.Second)) // it may be closed already
	_, err = io.ReadAll(conn)
	if !errors.Is(err, net.ErrClosed) {
		t.Errorf("the connection to the earlier address: %v", err)
	}
}
