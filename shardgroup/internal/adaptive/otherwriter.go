package adaptive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file notices another metastore by the rules that it writes. That takes seconds, and needs no lost profile.

const (
	// ownKept is the number of its own writes that a manager recognizes. A store may apply a write late.
	ownKept = 64
	// otherLately is how long a write of another metastore counts. Pyroscope writes every 15 s.
	otherLately = 2 * time.Minute
)

// writers tells the manager's own rules from those of others, by their creation time.
type writers struct {
	own []int64
	// other is the creation time of the last rules that were not the manager's. seen has the times at which the last two
	// such rules were read. Only one proves nothing, because the previous manager has left one.
	other int64
	seen  [2]planner.Time
}

// lookForOtherWriter reads the rules that the manager is about to replace by those with the given creation time.
func (m *Manager) lookForOtherWriter(ctx context.Context, next int64) {
	ctx, cancel := context.WithTimeout(ctx, min(m.options.PutTimeout, m.options.Interval/4))
	defer cancel()
	content, err := m.options.Bucket.Get(ctx, rulesName, maxObjectBytes)
	rules := &adaptiveplacement.PlacementRules{}
	readable := err == nil && rules.UnmarshalVT(content) == nil // A failing bucket has findings of its own.
	m.mu.Lock()
	defer m.mu.Unlock()
	w, created := &m.writers, rules.GetCreatedAt()
	isOwn := slices.Contains(w.own, created)
	// Older rules are an earlier manager's, and have landed late.
	if readable && !isOwn && created != w.other && created > int64(m.since) {
		w.other = created
		w.seen = [2]planner.Time{w.seen[1], m.clock()}
	}
	w.own = append(w.own[max(0, len(w.own)+1-ownKept):], next)
}

// OtherWriter returns a warning if another metastore has lately written the rules, or nil.
func (m *Manager) OtherWriter() *nodev1.Finding {
	m.mu.Lock()
	defer m.mu.Unlock()
	if first := m.writers.seen[0]; first == 0 || m.clock().Sub(first) > max(otherLately, 4*m.options.Interval) {
		return nil
	}
	return &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_WARNING, Code: findingcode.OtherPlacementWriter, Subject: "bucket",
		Cause: fmt.Sprintf("another metastore is running, and writes placement rules into %s", m.options.Bucket),
		Consequence: "it also takes dead letters, so queries miss the profiles of writes that have timed out; " +
			"distributors switch between its rules and this cluster's",
		Command: "stop Pyroscope's metastore so that it cannot return (see docs/switching.md), or give another installation " +
			"its own -storage.prefix; then add what is missing: skerry rebuild -since -24h -min-age 0s",
	}
}
