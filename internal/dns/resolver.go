// Package dns keeps a slow or failing nameserver from stopping connections. Lookups run in the background, and each name
// keeps its last good addresses.
//
// Every caller starts a lookup or joins the running one, because addresses change when nodes move. If the name was looked up before,
// the caller waits only briefly and then uses the cached result.
package dns

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lookupTimeout allows for an unresponsive nameserver, which costs 5 s for each search domain.
	lookupTimeout = time.Minute
	// freshWait is how long callers wait for a lookup before they use the cached result.
	freshWait = 100 * time.Millisecond
	// A lookup that takes slowLookup or longer is reported as a problem.
	slowLookup = time.Second
	// maxNames limits the cache. The least recently used name is evicted first.
	maxNames = 4096
)

// Default is shared by all connections of the process, so that Raft and gRPC use the same cache.
var Default = New(net.DefaultResolver.LookupNetIP)

// LookupFunc has the signature of net.Resolver.LookupNetIP.
type LookupFunc func(ctx context.Context, network, host string) ([]netip.Addr, error)

// Resolver looks up names and connects to them. It is safe for concurrent use.
type Resolver struct {
	lookup LookupFunc

	mu    sync.Mutex
	names map[string]*name
}

// name is the cache entry of one host name. The resolver's mutex guards it.
type name struct {
	used     time.Time
	running  *query       // nil if no lookup is running
	last     *query       // the last lookup that has ended; nil before the first
	lastGood []netip.Addr // from the last lookup that succeeded
	expected *expectation
}

// query is one lookup. Its results are set before done is closed.
type query struct {
	started time.Time
	done    chan struct{}

	addresses []netip.Addr
	err       error
	took      time.Duration
}

// New returns a resolver with an empty cache.
func New(lookup LookupFunc) *Resolver {
	return &Resolver{lookup: lookup, names: map[string]*name{}}
}

// LookupNetIP is a LookupFunc that falls back on the last good addresses. It returns addresses of both families.
func (r *Resolver) LookupNetIP(ctx context.Context, _, host string) ([]netip.Addr, error) {
	addresses, _, err := r.resolve(ctx, host)
	return slices.Clone(addresses), err
}

// Prefetch looks up the host of a HOST:PORT in the background, for a connection that may be needed later.
func (r *Resolver) Prefetch(address string) {
	if host, _, named := splitName(address); named {
		r.start(host)
	}
}

// splitName splits a HOST:PORT, and reports whether the host is a name that needs a lookup.
func splitName(address string) (host, port string, named bool) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return "", "", false
	}
	_, err = netip.ParseAddr(host)
	return host, port, err != nil
}

// resolve returns the addresses of a host. If the current lookup has failed or is still running, the addresses come from an earlier
// lookup. In that case resolve also returns the current lookup, so that the caller can confirm the addresses later.
func (r *Resolver) resolve(ctx context.Context, host string) (addresses []netip.Addr, unconfirmed *query, err error) {
	q, before := r.start(host)
	var useCached <-chan time.Time
	if before.last != nil {
		useCached = time.After(time.Until(q.started.Add(freshWait)))
	}
	select {
	case <-ctx.Done():
		return nil, nil, &net.DNSError{Name: host, Err: "no response from the nameservers yet", UnwrapErr: ctx.Err(), IsTimeout: true}
	case <-useCached:
		err = before.last.err
	case <-q.done:
		if q.err == nil {
			return q.addresses, nil, nil
		}
		err = q.err
	}
	if len(before.lastGood) == 0 {
		return nil, nil, err
	}
	return before.lastGood, q, nil
}

// start returns the running lookup of a host, starting one if necessary, and a copy of the host's cache entry.
func (r *Resolver) start(host string) (*query, name) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.name(host)
	if n.running == nil {
		n.running = &query{started: n.used, done: make(chan struct{})}
		go r.run(host, n, n.running)
	}
	return n.running, *n
}

// name returns the cache entry of a host, creating it if necessary, and marks it as used. The caller holds the mutex.
func (r *Resolver) name(host string) *name {
	n := r.names[host]
	if n == nil {
		if len(r.names) >= maxNames {
			byUse := func(a, b string) int { return r.names[a].used.Compare(r.names[b].used) }
			delete(r.names, slices.MinFunc(slices.Collect(maps.Keys(r.names)), byUse))
		}
		n = &name{expected: newExpectation(netip.Addr{}, time.Time{})}
		r.names[host] = n
	}
	n.used = time.Now()
	return n
}

// run performs a lookup. A caller that gives up does not cancel the lookup, because the next caller needs the result.
func (r *Resolver) run(host string, n *name, q *query) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	found, err := r.lookup(ctx, "ip", host)
	if err == nil && len(found) == 0 {
		err = &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	q.err, q.took = err, time.Since(q.started)
	if err == nil {
		for _, address := range found {
			q.addresses = append(q.addresses, address.Unmap())
		}
		n.lastGood = q.addresses
	}
	n.running, n.last = nil, q
	close(q.done)
}

// Problems reports only host names that were used within the last problemAge.
const problemAge = 5 * time.Minute

// Problems returns a description of the problem for each recently used host name whose last lookup failed or was slow.
func (r *Resolver) Problems() map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	problems := map[string]string{}
	for host, n := range r.names {
		switch {
		case n.last == nil || time.Since(n.used) > problemAge:
		case n.last.err != nil:
			problems[host] = n.last.err.Error()
		case n.last.took >= slowLookup:
			problems[host] = fmt.Sprintf("the lookup took %s", n.last.took.Round(100*time.Millisecond))
		}
	}
	return problems
}
