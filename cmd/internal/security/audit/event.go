package audit

import (
	"cmp"
	"path"
	"strings"

	"github.com/skerrydb/skerry/internal/events"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// event returns the event for a finished action. It returns nil for a dry run, and for a call of the node API, which the
// router of the operator has recorded.
func (a *action) event(outcome Record) *nodev1.Event {
	if outcome.DryRun || strings.HasPrefix(outcome.Method, "/"+nodev1.NodeService_ServiceDesc.ServiceName) {
		return nil
	}
	method := path.Base(outcome.Method)
	e := &nodev1.Event{
		At: a.record.Time.UnixNano(), Kind: string(events.Operator), Text: cmp.Or(outcome.Action, method),
		Fields: map[string]string{"who": cmp.Or(outcome.Who, outcome.Actor), "why": outcome.Why, "from": outcome.Peer},
	}
	if outcome.Code != "OK" {
		e.Text += " (failed)"
		e.Fields["error"] = outcome.Code + ": " + outcome.Message
	}
	switch method {
	case "ImportBlocks", "ImportTombstones", "ForgetBlocks", "RestoreGroup", "Pin":
		// One import, restore, mirror or backup makes many of these calls, so they are summed up.
		e.Kind = string(events.Data)
	default:
		e.Fields["request"] = string(a.record.Request)
		e.Fields["response"] = string(outcome.Response)
	}
	return e
}
