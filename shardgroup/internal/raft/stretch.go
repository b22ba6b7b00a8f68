package raft

import "time"

// DefaultRTT is the default of Options.RTT, for which the constant timeouts are chosen.
const DefaultRTT = 50 * time.Millisecond

// Stretch lengthens a timeout by the factor by which rtt exceeds DefaultRTT. Every timeout that covers an election, a commit or a
// linearizable read goes through it, so that it spans as many ticks as it does by default.
func Stretch(timeout, rtt time.Duration) time.Duration {
	return time.Duration(float64(timeout) * max(1, float64(rtt)/float64(DefaultRTT)))
}

// Stretch lengthens a timeout for the node's RTT.
func (h *Host) Stretch(timeout time.Duration) time.Duration { return Stretch(timeout, h.options.RTT) }

// Stretch lengthens a timeout for the node's RTT.
func (g *Replica) Stretch(timeout time.Duration) time.Duration { return Stretch(timeout, g.rtt) }
