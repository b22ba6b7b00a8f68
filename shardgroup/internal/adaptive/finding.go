package adaptive

import (
	"fmt"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// overdueAfter is the minimum time without a write of the rules before Finding reports a problem.
const overdueAfter = 5 * time.Minute

// Finding returns a warning if the rules have not been written for too long. Otherwise it returns a note if
// placement has reached a limit, or nil.
func (m *Manager) Finding() *nodev1.Finding {
	m.mu.Lock()
	last, fault, idle := max(m.wrote, m.since), m.fault, m.idle
	m.mu.Unlock()
	if idle {
		return nil
	}
	late := m.clock().Sub(last)
	if late <= max(overdueAfter, 10*m.options.Interval, m.options.Confidence+2*m.options.Interval) {
		return m.limitNote()
	}
	cause := fmt.Sprintf("placement rules have not been written to %s for %s", m.options.Bucket, late.Round(time.Second))
	if fault != nil {
		cause += ": " + fault.Error()
	}
	return &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_WARNING, Code: "placement-rules-old", Subject: "adaptive placement", Cause: cause,
		Consequence: "Pyroscope's distributors keep using the last rules, so a growing dataset overloads its shards",
		Command:     "skerry placement show; check the object store",
	}
}

func (m *Manager) limitNote() *nodev1.Finding {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.limited == 0 || m.clock().Sub(m.limited) > m.options.Config.StatsRetention {
		return nil
	}
	return &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_INFO, Code: "placement-limited", Subject: "adaptive placement",
		Cause: fmt.Sprintf("there are more services and shards than placement tracks; the %d heaviest services have a rule",
			len(m.published.rules.GetDatasets())),
		Consequence: "Pyroscope's distributors give the lighter services their default number of shards",
		Command:     "skerry placement show",
	}
}
