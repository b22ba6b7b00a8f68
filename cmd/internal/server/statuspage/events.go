package statuspage

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// eventList builds the tab Events, newest first.
func (p *Pages) eventList(ctx context.Context, f *frame) *nodev1.ListEventsResponse {
	since, err := timearg.ParseSince(f.Param("since"), f.Now)
	group, groupErr := strconv.ParseUint("0"+f.Param("group"), 10, 64)
	if err != nil || groupErr != nil {
		f.badRequest("since must be a time such as 12h or 2026-01-31T08:00:00Z, and group must be a number")
		return nil
	}
	response, err := p.admin.ListEvents(ctx, &nodev1.ListEventsRequest{
		Since: since.UnixNano(), Node: f.Param("node"), GroupId: group, Tenant: f.Param("tenant"), Limit: 500,
	})
	f.failed("The events are not known", err)
	slices.Reverse(response.GetEvents())
	return response
}

// watchInterval is the time between two surveys for the history.
const watchInterval = 20 * time.Second

// watchCluster records findings and operations in the history, while this process leads the directory.
func (p *Pages) watchCluster(ctx context.Context) {
	var open map[string]string // the severity of each finding that has appeared, and has not gone
	var looked time.Time
	for p.options.Record != nil && retry.Pause(ctx, watchInterval) {
		if !p.options.LeadsDirectory() {
			open = nil
			continue
		}
		if open == nil {
			open = p.openFindings(ctx)
			looked = time.Now().Add(-historyLength)
		}
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		began, found := time.Now(), p.survey(limited)
		cancel()
		if found.State.GetLeaderNodeId() != "" {
			open = p.recordFindings(open, found.Findings())
			p.recordOperations(found.State.GetOperations(), looked.Add(-watchInterval))
			looked = began
		}
	}
}

// openFindings reads from the history where the last leader has left off. If that fails, findings are recorded again.
func (p *Pages) openFindings(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	response, _ := p.admin.ListEvents(ctx, &nodev1.ListEventsRequest{Kind: string(events.Finding)})
	open := map[string]string{}
	for _, e := range response.GetEvents() {
		open[e.GetText()] = e.GetFields()["state"]
	}
	return open
}

// affectedTenant matches the tenant that a finding's consequence names.
var affectedTenant = regexp.MustCompile(` for tenant "(?:[^"\\]|\\.)*"`)

func (p *Pages) recordFindings(before map[string]string, findings []*nodev1.Finding) (open map[string]string) {
	open = map[string]string{}
	for _, f := range findings {
		name := f.GetCode() + ": " + f.GetSubject() + affectedTenant.FindString(f.GetConsequence())
		if f.GetSeverity() == nodev1.Finding_SEVERITY_INFO || open[name] != "" {
			continue
		}
		open[name] = enumWord(f.GetSeverity(), "SEVERITY_")
		if before[name] != open[name] {
			fields := map[string]string{"state": open[name], "cause": f.GetCause()}
			p.options.Record(&nodev1.Event{Kind: string(events.Finding), Text: name, Fields: fields})
		}
	}
	for name, state := range before {
		if state != "gone" && open[name] == "" {
			p.options.Record(&nodev1.Event{Kind: string(events.Finding), Text: name, Fields: map[string]string{"state": "gone"}})
		}
	}
	return open
}

// recordOperations records the starts and ends of splits, merges and moves. The ids make it harmless to do that twice.
func (p *Pages) recordOperations(operations []*clusterv1.Operation, since time.Time) {
	for _, o := range operations {
		name := fmt.Sprintf("operation %d, a %s in group %d", o.GetOperationId(), enumWord(o.GetKind(), "KIND_"), o.GetGroupId())
		if o.GetKind() == clusterv1.Operation_KIND_MOVE {
			name += fmt.Sprintf(" to group %d", o.GetAfter()[0].GetGroupId())
		}
		record := func(at int64, text string, fields map[string]string) {
			if at >= since.UnixNano() {
				p.options.Record(&nodev1.Event{At: at, Id: fmt.Sprint(text, at), Kind: string(events.Layout), Text: text, Fields: fields})
			}
		}
		record(o.GetStartedAt(), name+", has started", map[string]string{"who": o.GetActor(), "why": o.GetReason()})
		record(o.GetEndedAt(), name+", has ended", map[string]string{
			"state": output.EnumName(o.GetState().String(), "STATE_"), "error": o.GetError(),
		})
	}
}
