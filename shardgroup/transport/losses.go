package transport

import (
	"math"
	"net"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/unacked"
)

const (
	// lossMemory is the time constant of the packet counts. They outlast connections, which heavy loss breaks.
	lossMemory = 30 * time.Second
	// A share is reported only if it rests on lossPackets packets, so that a short partition does not look like loss.
	lossPackets = 50
)

// losses counts the recent packets to each peer. It is safe for concurrent use.
type losses struct {
	mu       sync.Mutex
	byTarget map[string]packets
}

type packets struct {
	at                  time.Time
	sent, retransmitted float64
}

func (p packets) faded() packets {
	left := math.Exp(-time.Since(p.at).Seconds() / lossMemory.Seconds())
	return packets{time.Now(), left * p.sent, left * p.retransmitted}
}

// countPackets reads the kernel's counters of the link, at most once a second.
func (l *link) countPackets() {
	conn, isTCP := l.raw.(*net.TCPConn)
	if !isTCP || time.Since(l.counted.at) < time.Second {
		return
	}
	sent, retransmitted := unacked.Packets(conn)
	before, all := l.counted, l.transport.losses
	l.counted = packets{time.Now(), float64(sent), float64(retransmitted)}
	all.mu.Lock()
	defer all.mu.Unlock()
	sum := all.byTarget[l.target].faded()
	sum.sent += max(0, l.counted.sent-before.sent) // The counters wrap around.
	sum.retransmitted += max(0, l.counted.retransmitted-before.retransmitted)
	all.byTarget[l.target] = sum
}

// Retransmitted returns the percentage of recent packets that TCP had to send again, by the peer's address.
func (f *Factory) Retransmitted() map[string]uint32 {
	f.losses.mu.Lock()
	defer f.losses.mu.Unlock()
	shares := map[string]uint32{}
	for target, p := range f.losses.byTarget {
		if p = p.faded(); p.sent >= lossPackets {
			shares[target] = uint32(100 * p.retransmitted / p.sent)
		} else if time.Since(f.losses.byTarget[target].at) > 10*lossMemory {
			delete(f.losses.byTarget, target)
		}
	}
	return shares
}
