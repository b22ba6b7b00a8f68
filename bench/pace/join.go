package pace

import (
	"time"
)

// Join appends a later measurement of the same kind of calls, as if both were one run. Both runs must have ended.
func (m *Measurement) Join(next *Measurement) {
	m.mu.Lock()
	defer m.mu.Unlock()
	next.mu.Lock()
	defer next.mu.Unlock()
	// All histograms have the same bounds, so nothing is dropped.
	m.latency.Merge(next.latency)
	if m.service != nil && next.service != nil {
		m.service.Merge(next.service)
	}
	for code, took := range next.errors {
		m.errorLatency(code).Merge(took)
	}
	m.answered, m.failed, m.notSent, m.wrongs = m.answered+next.answered, m.failed+next.failed, m.notSent+next.notSent, m.wrongs+next.wrongs
	m.wrongExamples, m.errorExamples = someOf(m.wrongExamples, next.wrongExamples), someOf(m.errorExamples, next.errorExamples)
	for i, p := range next.series.points {
		m.series.at(m.elapsed + time.Duration(i)*next.series.interval).join(p)
	}
	m.elapsed += next.elapsed
}

func someOf(examples, more []string) []string {
	return append(examples, more[:min(len(more), examplesMax-len(examples))]...)
}
