package membership

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// If another cluster has replaced this one, the new cluster's nodes will be at addresses where no node of this cluster responds. To
// notice that soon, a node sends Hello to a sample of those addresses more often than to the other addresses.
const (
	missedInterval = 2 * time.Second
	missedPerRound = 8
)

// missedAddresses is the set of addresses at which no node of this cluster responded to the last Hello.
type missedAddresses struct {
	mu  sync.Mutex
	set map[string]bool
}

func (m *missedAddresses) note(address string, missed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !missed {
		delete(m.set, address)
		return
	}
	m.set[address] = true
}

func (m *missedAddresses) has(address string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.set[address]
}

// among returns the missed addresses that are still known, and forgets the others. The given function lists the known addresses.
func (m *missedAddresses) among(ctx context.Context, known func(context.Context) []string) []string {
	m.mu.Lock()
	none := len(m.set) == 0
	m.mu.Unlock()
	if none {
		return nil // return early, because listing the known addresses may need DNS lookups
	}
	addresses := known(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.set, func(address string, _ bool) bool { return !slices.Contains(addresses, address) })
	return slices.Collect(maps.Keys(m.set))
}

// sample returns at most n of the values, chosen at random. It reorders its argument.
func sample[T any](values []T, n int) []T {
	rand.Shuffle(len(values), func(i, j int) { values[i], values[j] = values[j], values[i] })
	return values[:min(n, len(values))]
}
