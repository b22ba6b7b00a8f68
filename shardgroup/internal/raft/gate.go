package raft

import (
	"sync"
	"time"
)

// A round waits at the gate for the average duration of a round divided by gateShare, but at most longestGate. A wait below shortestGate
// is left out, because it would gather few reads.
const (
	gateShare                 = 4
	shortestGate, longestGate = 2 * time.Millisecond, 10 * time.Millisecond
)

// gate makes the ReadIndex rounds of all groups of a busy node start together. More reads then share each round, and the messages of
// the groups share frames, system calls and wake-ups of the peers, which are most of a round's cost.
//
// Slow rounds mostly mean that the node or its peers lack CPU time. A slow network also closes the gate, and then adds a quarter to
// the duration of a round. While rounds are fast, the gate stays open.
type gate struct {
	mu      sync.Mutex
	average time.Duration // moving average of the rounds' durations
	opens   chan struct{} // closed when the waiting rounds may start; nil if none waits
}

// wait returns when a round may start.
func (g *gate) wait() {
	g.mu.Lock()
	if delay := g.average / gateShare; g.opens == nil && delay >= shortestGate {
		g.opens = make(chan struct{})
		time.AfterFunc(delay, g.open)
	}
	opens := g.opens
	g.mu.Unlock()
	if opens != nil {
		<-opens
	}
}

func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.opens)
	g.opens = nil
}

// took records the duration of a round. It limits the duration first, so that one round during an election does not close the gate.
func (g *gate) took(d time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.average += (min(d, gateShare*longestGate) - g.average) / 8
}
