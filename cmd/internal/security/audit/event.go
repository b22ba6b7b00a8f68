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
	action := cmp.Or(outcome.Action, method)
	e := events.Operator.New(events.ChangeMade, action, nil)
	e.At = a.record.Time.UnixNano()
	e.Fields = map[string]string{"who": cmp.Or(outcome.Who, outcome.Actor), "why": outcome.Why, "from": outcome.Peer}
	failure := events.RequestFailed
	if name, isBulk := bulkCalls[method]; isBulk {
		e.Kind = string(events.Data)
		e.Name = string(name)
		failure = events.General
	} else {
		e.Fields["request"] = string(a.record.Request)
		e.Fields["response"] = string(outcome.Response)
	}
	if outcome.Code != "OK" {
		e.Name = string(failure)
		e.Values = events.Values{"text": action}
		e.Text += " (failed)"
		e.Fields["error"] = outcome.Code + ": " + outcome.Message
	}
	return e
}

// bulkCalls names the events of the calls that one import, restore, mirror or backup makes many of. They are summed up.
var bulkCalls = map[string]events.Name{
	"ImportBlocks":     events.BlocksImported,
	"ImportTombstones": events.TombstonesImported,
	"ForgetBlocks":     events.BlocksForgotten,
	"RestoreGroup":     events.BackupLoaded,
	"Pin":              events.Routine,
}
