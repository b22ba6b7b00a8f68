package dns

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// expectFor is how long an address that a node has announced takes precedence over DNS results. It covers the time for which DNS may
// still return the old address: 30 s in the cache of Kubernetes' nameservers, and another 30 s in a cache on the local machine.
const expectFor = time.Minute

// expectation is the address that a node has announced for its name.
type expectation struct {
	ip    netip.Addr // invalid if none was announced
	until time.Time
	// current is cancelled when another address is announced.
	current context.Context
	replace context.CancelFunc
}

func newExpectation(ip netip.Addr, until time.Time) *expectation {
	current, replace := context.WithCancel(context.Background())
	return &expectation{ip: ip, until: until, current: current, replace: replace}
}

func (e *expectation) holds() bool { return e.ip.IsValid() && time.Now().Before(e.until) }

// Expect records that the host names in the given HOST:PORT addresses have just moved to the given IP address. For a minute DialNode
// tries that IP address first, because nameservers may still return the old one. Repeated calls and invalid IP addresses are ignored.
func (r *Resolver) Expect(ip string, addresses ...string) {
	parsed, err := netip.ParseAddr(ip)
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, address := range addresses {
		host, _, named := splitName(address)
		if !named {
			continue
		}
		n := r.name(host)
		if n.expected.ip != parsed.Unmap() {
			n.expected.replace()
			n.expected = newExpectation(parsed.Unmap(), time.Now().Add(expectFor))
		}
	}
}

func (r *Resolver) expected(host string) *expectation {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.name(host).expected
}

// confirmExpected watches a connection that was made to an address that a node announced, because the address may since have been
// reassigned to another node. It closes the connection in two cases: if the node announces a different address, or if the nameservers
// still do not return the announced address after expectFor has passed.
func (r *Resolver) confirmExpected(conn *net.TCPConn, host string, e *expectation) {
	select {
	case <-e.current.Done():
		_ = conn.Close() // the connection's owner will reconnect
	case <-time.After(time.Until(e.until)):
		if !isClosed(conn) {
			q, _ := r.start(host)
			r.confirm(conn, host, q)
		}
	}
}
