package scenario

import "sync"

// BindCallers makes each caller that adds keep to one shard, or to a fixed set of shards if there are fewer callers than shards.
// Real writers do that too. Callers that add to any shard all end up waiting for the slowest part of a sharded server.
func (s *Session) BindCallers() { s.bound = true }

// dealer returns a function that gives a caller the index of its next block, or false if it has none left below last.
func (s *Session) dealer(callers int, last uint64) func(caller int) (uint64, bool) {
	if !s.bound {
		return func(int) (uint64, bool) { return s.ledger.begin(), true }
	}
	var mu sync.Mutex
	// Blocks are numbered across all shards, so those that a caller passes over wait in the queues of other callers.
	queues := make([][]uint64, min(callers, s.g.Settings().Shards))
	return func(caller int) (uint64, bool) {
		mu.Lock()
		defer mu.Unlock()
		own := caller % len(queues)
		for len(queues[own]) == 0 {
			if _, begun := s.ledger.bounds(); begun >= last {
				return 0, false
			}
			i := s.ledger.begin()
			at := int(s.g.Shard(i)-1) % len(queues)
			queues[at] = append(queues[at], i)
		}
		i := queues[own][0]
		queues[own] = queues[own][1:]
		return i, true
	}
}
