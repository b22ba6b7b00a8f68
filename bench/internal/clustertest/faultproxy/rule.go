package faultproxy

import (
	"sync"
	"time"
)

// Mode is the action that a rule applies to a flow.
type Mode int

const (
	// Pass lets bytes through, after Delay and no faster than Rate.
	Pass Mode = iota
	// Drop holds all bytes, and any close of a connection, until the rule changes.
	Drop
	// Reset resets all open and new connections between the two hosts, no matter which side dialed.
	Reset
	// Refuse resets new connections that are dialed by the flow's source host (Flow.From). Open connections are not affected.
	Refuse
)

func (m Mode) String() string {
	switch m {
	case Pass:
		return "pass"
	case Drop:
		return "drop"
	case Reset:
		return "reset"
	case Refuse:
		return "refuse"
	}
	return "unknown"
}

// Rule describes the fault that is applied to a flow. The zero value lets all traffic pass.
type Rule struct {
	Mode Mode
	// Delay is the added latency. Buffers are limited, so a delay also limits the throughput.
	Delay time.Duration
	// Rate limits each connection to this many bytes per second. 0 means no limit.
	Rate int
}

// Flow identifies the traffic from one host to another.
type Flow struct{ From, To string }

// path is the state of a flow, shared by all its links.
type path struct {
	mu      sync.Mutex
	rule    Rule
	changed chan struct{} // closed when the rule is replaced
	bytes   int64         // bytes delivered so far
	held    int           // number of chunks, closes and dials that wait for the rule to change
}

func newPath() *path { return &path{changed: make(chan struct{})} }

func (p *path) set(rule Rule) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rule = rule
	close(p.changed)
	p.changed = make(chan struct{})
}

// get returns the current rule, and a channel that is closed when the rule is replaced.
func (p *path) get() (Rule, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rule, p.changed
}

// await waits until the flow's rule allows data to be delivered. The time argument is when the proxy received that data. await returns
// false if the given channel is closed first.
func (p *path) await(came time.Time, done <-chan struct{}) bool {
	for {
		rule, changed := p.get()
		var due <-chan time.Time
		if rule.Mode != Drop {
			wait := time.Until(came.Add(rule.Delay))
			if rule.Delay == 0 || wait <= 0 {
				return true
			}
			timer := time.NewTimer(wait)
			defer timer.Stop()
			due = timer.C
		}
		if !p.wait(rule, changed, due, done) {
			return false
		}
	}
}

// wait blocks until the rule changes or the timer fires. It returns false if the done channel is closed first.
func (p *path) wait(rule Rule, changed <-chan struct{}, due <-chan time.Time, done <-chan struct{}) bool {
	if rule.Mode == Drop {
		p.count(0, 1)
		defer p.count(0, -1)
	}
	select {
	case <-changed:
	case <-due:
	case <-done:
		return false
	}
	return true
}

func (p *path) count(bytes, held int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bytes += int64(bytes)
	p.held += held
}
