package dns

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"
)

const (
	// nextAddressAfter is the delay before the next address of a name is dialled in parallel, as in RFC 8305.
	nextAddressAfter = 250 * time.Millisecond
	// confirmInterval is the pause before a failed lookup is retried. These lookups check that a connection that was opened with a
	// cached address has reached the right host.
	confirmInterval = 5 * time.Second
)

// DialNode makes a TCP connection to a node's HOST:PORT. The dialer's timeout starts after the lookup.
//
// A cached address may have been reassigned to another node, and a connection to that address would stay with the wrong node forever.
// So if DialNode has used a cached address, it closes the connection when the next successful lookup does not list that address.
func (r *Resolver) DialNode(ctx context.Context, dialer net.Dialer, address string) (net.Conn, error) {
	host, _, named := splitName(address)
	if !named {
		return dialer.DialContext(ctx, "tcp", address)
	}
	for {
		expected := r.expected(host)
		conn, err := r.dialExpecting(ctx, dialer, address, expected)
		if err == nil || ctx.Err() != nil || expected.current.Err() == nil {
			return conn, err
		}
	}
}

// dialExpecting is one connection attempt of DialNode. The attempt is aborted if the node announces a new address (see Expect),
// because packets to the old address may vanish without an error.
func (r *Resolver) dialExpecting(ctx context.Context, dialer net.Dialer, address string, expected *expectation) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(expected.current, cancel)()
	var first netip.Addr
	if expected.holds() {
		first = expected.ip
	}
	conn, unconfirmed, err := r.dial(ctx, dialer, address, first)
	tcp, connected := conn.(*net.TCPConn)
	host, _, _ := splitName(address)
	switch {
	case !connected:
	case first.IsValid() && remoteIP(tcp) == first:
		go r.confirmExpected(tcp, host, expected)
	case unconfirmed != nil:
		go r.confirm(tcp, host, unconfirmed)
	}
	return conn, err
}

func remoteIP(conn *net.TCPConn) netip.Addr {
	remote, _ := conn.RemoteAddr().(*net.TCPAddr)
	return remote.AddrPort().Addr().Unmap()
}

// HTTPDialer returns a DialContext for an http.Transport. The dialer's timeout starts after the lookup. Unlike DialNode, it does not
// close a connection whose address is missing from a later lookup, because cloud services return different addresses each time.
func (r *Resolver) HTTPDialer(dialer net.Dialer) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, _, err := r.dial(ctx, dialer, address, netip.Addr{})
		return conn, err
	}
}

// dial connects to one of a host's addresses. If the last argument is a valid IP address, it is tried before the others.
func (r *Resolver) dial(ctx context.Context, dialer net.Dialer, address string, first netip.Addr) (conn net.Conn, unconfirmed *query, err error) {
	host, port, named := splitName(address)
	if !named {
		conn, err = dialer.DialContext(ctx, "tcp", address)
		return conn, nil, err
	}
	ips, unconfirmed, err := r.resolve(ctx, host)
	if first.IsValid() {
		others := slices.DeleteFunc(slices.Clone(ips), func(ip netip.Addr) bool { return ip == first })
		ips, err = append([]netip.Addr{first}, others...), nil
	}
	if err != nil {
		return nil, nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	ips = reachableFrom(dialer.LocalAddr, ips)
	if len(ips) == 0 {
		return nil, nil, &net.OpError{Op: "dial", Net: "tcp", Source: dialer.LocalAddr, Err: &net.AddrError{Err: "no suitable address found", Addr: host}}
	}
	conn, err = dialFirst(ctx, dialer, ips, port)
	return conn, unconfirmed, err
}

// reachableFrom returns the addresses of the same IP family as the local address. Without a local address it returns all.
func reachableFrom(local net.Addr, ips []netip.Addr) []netip.Addr {
	from, ok := local.(*net.TCPAddr)
	if !ok || from.IP == nil || from.IP.IsUnspecified() {
		return ips
	}
	return slices.DeleteFunc(slices.Clone(ips), func(ip netip.Addr) bool { return ip.Is4() != (from.IP.To4() != nil) })
}

// dialFirst returns the first connection that succeeds, or else the first error. It dials the next address as soon as an attempt
// fails, or after nextAddressAfter.
func dialFirst(ctx context.Context, dialer net.Dialer, ips []netip.Addr, port string) (net.Conn, error) {
	if dialer.Timeout > 0 {
		dialer.Deadline = time.Now().Add(dialer.Timeout)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type attempt struct {
		conn net.Conn
		err  error
	}
	ended, returned := make(chan attempt), make(chan struct{})
	defer close(returned)
	var firstErr error
	for running := 0; running > 0 || len(ips) > 0; {
		var next <-chan time.Time
		if len(ips) > 0 {
			address := net.JoinHostPort(ips[0].String(), port)
			ips, running, next = ips[1:], running+1, time.After(nextAddressAfter)
			go func() {
				conn, err := dialer.DialContext(ctx, "tcp", address)
				select {
				case ended <- attempt{conn, err}:
				case <-returned:
					if err == nil {
						_ = conn.Close() // another address connected first
					}
				}
			}()
		}
		select {
		case <-next:
		case a := <-ended:
			if a.err == nil {
				return a.conn, nil
			}
			running, firstErr = running-1, cmp.Or(firstErr, a.err)
		}
	}
	return nil, firstErr
}

// confirm waits for a lookup of the host to succeed, and closes the connection if the result does not include the connection's remote
// address.
func (r *Resolver) confirm(conn *net.TCPConn, host string, q *query) {
	for <-q.done; q.err != nil; <-q.done {
		time.Sleep(confirmInterval)
		if isClosed(conn) {
			return
		}
		q, _ = r.start(host)
	}
	if !slices.Contains(q.addresses, remoteIP(conn)) {
		_ = conn.Close() // the connection's owner will reconnect
	}
}

func isClosed(conn *net.TCPConn) bool {
	raw, err := conn.SyscallConn()
	return err != nil || raw.Control(func(uintptr) {}) != nil
}
