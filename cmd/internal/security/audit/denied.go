package audit

import (
	"sync"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/security/access"
)

// deniedMax limits how many denied calls are logged per minute, and how many are queued for writing. Without it, an unauthorized
// caller could flood the log until rotation deleted the records of the operators' actions.
const deniedMax = 20

// denials rate-limits the log lines for denied calls.
type denials struct {
	mu     sync.Mutex
	closed bool
	// The field since is the start of the current minute, and kept counts the lines written in that minute.
	since      time.Time
	kept       int
	suppressed uint64
}

// Denied records that an audited call was denied. It is meant for access.Options.Denied, and never blocks. A nil Log records
// nothing.
func (l *Log) Denied(denial access.Denial) {
	if l == nil || !l.options.Audited(denial.Method) {
		return
	}
	l.denials.send(l.denied, Record{
		Time: time.Now(), Phase: Denied, Who: denial.Identity.Name, How: string(denial.Identity.How), Peer: denial.Peer,
		Method: denial.Method, Reason: denial.Reason,
	})
}

// send queues a record for writing, or counts it as suppressed.
func (d *denials) send(to chan<- Record, record Record) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if record.Time.Sub(d.since) >= time.Minute {
		d.since, d.kept = record.Time, 0
	}
	record.Suppressed = d.suppressed
	if !d.closed && d.kept < deniedMax {
		select {
		case to <- record:
			d.kept, d.suppressed = d.kept+1, 0
			return
		default:
		}
	}
	d.suppressed++
}

// close closes the queue. Later records are dropped.
func (d *denials) close(to chan<- Record) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.closed = true
		close(to)
	}
}
