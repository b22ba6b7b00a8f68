package mirror

import (
	"time"

	"github.com/skerrydb/skerry/internal/mirrorstate"
)

// passOutcome is what the last complete full pass has found.
type passOutcome struct {
	started               time.Time
	inSync, needsOperator bool
}

// progress returns what operators see of the mirror, given its state.
func (m *Mirror) progress(record stateRecord) mirrorstate.Progress {
	totals := m.Totals()
	return mirrorstate.Progress{
		Reported: time.Now(), ToSkerry: m.toSkerry(), Lag: m.Lag(), Added: totals.Added, Forgotten: totals.Forgotten,
		Phase: m.phase(record), Flags: m.options.Flags,
	}
}

func (m *Mirror) phase(record stateRecord) mirrorstate.Phase {
	m.mu.Lock()
	defer m.mu.Unlock()
	// The source counts as quiet only for the time in which the mirror has watched it.
	quietSince := func(t time.Time) bool {
		return m.current.Sub(t) >= m.options.Quiet && m.current.Sub(m.began) >= m.options.Quiet
	}
	inSync := m.lastPass.inSync && m.lastPass.started.After(m.lastResult)
	switch {
	case record.Finished:
		return mirrorstate.Finished
	case m.lastPass.needsOperator:
		return mirrorstate.NeedsOperator
	case !record.Verified.IsZero():
		return mirrorstate.Verified
	case record.Finishing:
		return mirrorstate.Verifying
	case m.lastPass.started.IsZero(), !inSync && !m.toSkerry():
		return mirrorstate.Copying
	case !inSync, m.toSkerry() && !quietSince(m.lastResult): // Skerry hands out no jobs while it is the source.
		return mirrorstate.Following
	case quietSince(m.lastSegment):
		return mirrorstate.SourceIdle
	}
	return mirrorstate.InSync
}

func (m *Mirror) notePass(outcome passOutcome) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastPass = outcome
}
