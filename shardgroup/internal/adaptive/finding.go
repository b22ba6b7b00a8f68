package adaptive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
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
	return oldRules(cause, "skerry placement show; check the object store")
}

// Abandoned returns a warning if the bucket's rules limit tenants, and nobody has written them lately. It is for
// clusters that write no rules themselves.
func Abandoned(ctx context.Context, bucket objects.Bucket, now time.Time) *nodev1.Finding {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	content, err := bucket.Get(ctx, rulesName, maxObjectBytes)
	rules := &adaptiveplacement.PlacementRules{}
	if err != nil || rules.UnmarshalVT(content) != nil { // A failing bucket has findings of its own.
		return nil
	}
	limits := func(rule *adaptiveplacement.DatasetPlacement) bool { return rule.GetTenantShardLimit() > 0 }
	if now.Sub(time.Unix(0, rules.GetCreatedAt())) <= overdueAfter || !slices.ContainsFunc(rules.GetDatasets(), limits) {
		return nil
	}
	return oldRules(fmt.Sprintf("the placement rules in %s limit the shards of tenants, but nobody updates them", bucket),
		"start the nodes with -adaptive-placement.enabled, or delete "+rulesName)
}

func oldRules(cause, remedy string) *nodev1.Finding {
	return &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_WARNING, Code: findingcode.PlacementRulesOld, Subject: "adaptive placement", Cause: cause,
		Consequence: "Pyroscope's distributors keep using the last rules, so a growing dataset or tenant overloads its shards",
		Command:     remedy,
	}
}

func (m *Manager) limitNote() *nodev1.Finding {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.limited == 0 || m.clock().Sub(m.limited) > m.options.Config.StatsRetention {
		return nil
	}
	return &nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_INFO, Code: findingcode.PlacementLimited, Subject: "adaptive placement",
		Cause: fmt.Sprintf("there are more services and shards than placement tracks; the %d heaviest services have a rule",
			len(m.published.rules.GetDatasets())),
		Consequence: "Pyroscope's distributors give the lighter services their default number of shards",
		Command:     "skerry placement show",
	}
}
