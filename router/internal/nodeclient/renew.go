package nodeclient

import (
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
)

// renewAfter is the average time for which a renewed connection is kept before it may be renewed again. The actual time is random, between
// half and one and a half times as long. Without that jitter, processes that take turns to reconnect through a round-robin load balancer
// could each get the same backend every time.
const renewAfter = time.Second

// renewalKey is the key of a gRPC address attribute. Changing the attribute's value makes gRPC treat the address as new and reconnect.
type renewalKey struct{}

// renew makes later calls to a seed address use a new connection. The address may belong to a TCP load balancer, which pins each
// connection to one backend. That backend may be useless as a seed, because it is the calling process itself or a node without a
// cluster. Calls in flight finish on the old connection. Connections to a specific node are never renewed.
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
