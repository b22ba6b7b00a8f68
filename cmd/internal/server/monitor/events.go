package monitor

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// watchInterval is the time between two surveys for the history.
const watchInterval = 10 * time.Second

// watchCluster records findings and operations in the history, while this process leads the directory.
func (m *Monitor) watchCluster(ctx context.Context) {
	var open map[string]string // the state of each finding that has appeared, and has not gone
	var looked time.Time
	for m.options.Record != nil && retry.Pause(ctx, watchInterval) {
		if !m.options.LeadsDirectory() {
			open = nil
			continue
		}
		if open == nil {
			open = m.openFindings(ctx)
			looked = time.Now().Add(-time.Hour)
		}
		limited, cancel := context.WithTimeout(ctx, CallTimeout)
		began, found := time.Now(), Survey(limited, m.admin, m.options.Address)
		cancel()
		if found.State.GetLeaderNodeId() != "" {
			open = m.recordFindings(open, found.Findings())
			m.recordOperations(found.State.GetOperations(), looked.Add(-watchInterval))
			looked = began
		}
	}
}

// openFindings reads from the history where the last leader has left off. If that fails, findings are recorded again.
func (m *Monitor) openFindings(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	response, _ := m.admin.ListEvents(ctx, &nodev1.ListEventsRequest{Kind: string(events.Finding)})
	open := map[string]string{}
	for _, e := range response.GetEvents() {
		open[e.GetText()] = e.GetFields()["state"]
	}
	return open
}

// affectedTenant matches the tenant that a finding's consequence names.
var affectedTenant = regexp.MustCompile(` for tenant "(?:[^"\\]|\\.)*"`)

// unconfirmed is the state of a warning that only one survey has found. It is not recorded, because a routine restart causes it.
const unconfirmed = "unconfirmed"

func (m *Monitor) recordFindings(before map[string]string, findings []*nodev1.Finding) (open map[string]string) {
	open = map[string]string{}
	for _, f := range findings {
		name := f.GetCode() + ": " + f.GetSubject() + affectedTenant.FindString(f.GetConsequence())
		if f.GetSeverity() == nodev1.Finding_SEVERITY_INFO || open[name] != "" {
			continue
		}
		open[name] = output.EnumName(f.GetSeverity().String(), "SEVERITY_")
		if isNew := before[name] == "" || before[name] == "gone"; isNew && f.GetSeverity() == nodev1.Finding_SEVERITY_WARNING {
			open[name] = unconfirmed
		} else if before[name] != open[name] {
			m.recordFinding(name, open[name], f.GetCause())
		}
	}
	for name, state := range before {
		if state != "gone" && state != unconfirmed && open[name] == "" {
			m.recordFinding(name, "gone", "")
		}
	}
	return open
}

var findingEvents = map[string]events.Name{
	"warning": events.FindingWarning, "critical": events.FindingCritical, "gone": events.FindingGone,
}

// recordFinding records a change of a finding's state. The finding is identified by its code, a colon and its subject.
func (m *Monitor) recordFinding(finding, state, cause string) {
	code, subject, _ := strings.Cut(finding, ": ")
	e := events.Finding.New(findingEvents[state], finding, events.Values{"code": code, "subject": subject})
	e.Fields["state"] = state
	if cause != "" {
		e.Fields["cause"] = cause
	}
	m.options.Record(e)
}

// recordOperations records the starts and ends of splits, merges and moves. The ids make it harmless to do that twice.
func (m *Monitor) recordOperations(operations []*clusterv1.Operation, since time.Time) {
	record := func(at int64, e *nodev1.Event, fields map[string]string) {
		if at >= since.UnixNano() {
			e.At = at
			e.Id = fmt.Sprint(e.Text, at)
			e.Fields = fields
			m.options.Record(e)
		}
	}
	for _, o := range operations {
		what := fmt.Sprintf("a %s in group %d", output.EnumName(o.GetKind().String(), "KIND_"), o.GetGroupId())
		if o.GetKind() == clusterv1.Operation_KIND_MOVE {
			what += fmt.Sprintf(" to group %d", o.GetAfter()[0].GetGroupId())
		}
		title := fmt.Sprintf("operation %d, %s", o.GetOperationId(), what)
		started := events.Layout.New(events.Routine, title+", has started", nil)
		record(o.GetStartedAt(), started, map[string]string{"who": o.GetActor(), "why": o.GetReason()})
		end := map[string]string{"state": findings.OperationState(o), "error": o.GetError()}
		name := events.OperationDone
		if o.Rebalance() != 0 {
			end["rebalance"] = fmt.Sprint(o.Rebalance())
			name = events.Routine
		}
		if o.GetState() != clusterv1.Operation_STATE_DONE || o.GetError() != "" {
			name = events.General
		}
		switch end["state"] { // These are no faults. The rebalance's end, or the operator's request, has a line of its own.
		case "stopped", "cancelled":
			name = events.Routine
			delete(end, "error")
		}
		record(o.GetEndedAt(), events.Layout.New(name, title+", has ended", events.Values{"items": what}), end)
	}
}
