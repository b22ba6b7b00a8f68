package nodeclient

import (
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
)

// renewAfter is the average of the shortest time between two renewals of a connection. The actual time is random, so that
// processes which take turns at a round-robin balancer do not get the same backend each time.
const renewAfter = time.Second

// renewalKey marks the attribute that makes gRPC take an address for a new one.
type renewalKey struct{}

// renew makes the next calls to a seed's address use a new connection. The address may be that of a TCP balancer, whose
// choice of a backend lasts as long as the connection, and the backend may be the caller itself or a node without a cluster.
// Calls under way finish on the old connection. A node's own address keeps its connection.
func (p *Pool) renew(address string) {
	p.mu.Lock()
	c, now := p.connections[address], time.Now()
	due := c != nil && !c.member && !now.Before(c.keepUntil) && c.channel.GetState() == connectivity.Ready && c.called.Swap(false)
	if !due {
		p.mu.Unlock()
		return
	}
	c.renewals++
	c.keepUntil = now.Add(renewAfter/2 + rand.N(renewAfter))
	next := resolver.Address{Addr: c.dialed, Attributes: attributes.New(renewalKey{}, c.renewals)}
	p.mu.Unlock()
	c.place.UpdateState(resolver.State{Addresses: []resolver.Address{next}})
}
