package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/reasons"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file reports the calls that fail. Their commonest reason is the diagnosis, so a cause that no other check detects
// is not shown as healthy (invariant never-green-by-mistake).

const (
	// callsFailing is how long calls must keep failing to be reported. It is longer than an election takes.
	callsFailing = 10 * time.Second
	// Fewer failures than repeated may be chance, or one mistaken command.
	repeated = 3
	// clientsNamed limits the clients in one finding.
	clientsNamed = 3
)

// outcomes holds how the recent calls of all routers have ended.
type outcomes []*nodev1.CallOutcome

func (s Survey) outcomes() (all outcomes) {
	for _, router := range s.callFailures() {
		all = append(all, router.GetOutcomes()...)
	}
	return all
}

func (all outcomes) where(is func(*nodev1.CallOutcome) bool) outcomes {
	return slices.DeleteFunc(slices.Clone(all), func(o *nodev1.CallOutcome) bool { return !is(o) })
}

// rank returns the values of a field, the commonest first, and the number of calls with each.
func (all outcomes) rank(field func(*nodev1.CallOutcome) string) ([]string, map[string]uint64) {
	calls := map[string]uint64{}
	for _, o := range all {
		calls[field(o)] += o.GetCalls()
	}
	return slices.SortedFunc(maps.Keys(calls), func(a, b string) int {
		return cmp.Or(cmp.Compare(calls[b], calls[a]), cmp.Compare(a, b))
	}), calls
}

// commonest returns the commonest reason, and the outcomes with it. Without outcomes the reason has no name.
func (all outcomes) commonest() (reasons.Reason, outcomes) {
	names, _ := all.rank((*nodev1.CallOutcome).GetReason)
	if len(names) == 0 {
		return reasons.Reason{Kind: reasons.Symptom}, nil
	}
	return reasons.Named(names[0]), all.where(func(o *nodev1.CallOutcome) bool { return o.GetReason() == names[0] })
}

func isFailure(o *nodev1.CallOutcome) bool {
	return o.GetReason() != "" && !isStranger(o) && reasons.Named(o.GetReason()).Kind != reasons.Intended
}

func isStranger(o *nodev1.CallOutcome) bool { return o.GetMethod() == "" }

// failingFinding reports a router's lasting failures, together with those of the other routers.
func (s Survey) failingFinding(router *nodev1.CallFailures) *nodev1.Finding {
	f := &nodev1.Finding{
		Severity: warning, Code: findingcode.CallsFailing, Subject: "cluster",
		Cause:       "calls have been failing for " + span(time.Duration(router.GetLasting())),
		Consequence: "some queries or writes fail",
		Command:     "fix the other findings first; if there are none, read the routers' logs",
	}
	all, lastError := s.outcomes(), router.GetLastError()
	if reason, alike := all.where(isFailure).commonest(); len(alike) > 0 {
		f.Cause += ", because " + reason.Text
		f.Command = reason.Remedy
		f.Consequence = all.affected()
		lastError = alike[0].GetLastError()
		if down := all.down(); down != "" && reason.Kind != reasons.Outage {
			f.Severity = critical
			f.Consequence = "all " + down + " fail: " + f.Consequence
		}
	}
	f.Cause += "; the last error was: " + lastError
	if tenants := router.GetTenants(); len(tenants) > 0 {
		f.Cause += fmt.Sprintf("; among the tenants are %q", tenants)
	}
	return f
}

// affected names the clients with the most failures, each with the share of its requests.
func (all outcomes) affected() string {
	clients, failed := all.where(isFailure).rank((*nodev1.CallOutcome).GetClient)
	var parts []string
	for _, client := range clients[:min(len(clients), clientsNamed)] {
		own := all.where(func(o *nodev1.CallOutcome) bool { return o.GetClient() == client && !isStranger(o) })
		methods, _ := own.where(isFailure).rank((*nodev1.CallOutcome).GetMethod)
		_, calls := own.rank((*nodev1.CallOutcome).GetClient)
		parts = append(parts, fmt.Sprintf("%d of %d requests of client %s have failed (%s)",
			failed[client], calls[client], cmp.Or(client, "unknown"), strings.Join(methods, ", ")))
	}
	if len(clients) > clientsNamed {
		parts = append(parts, "more clients are affected")
	}
	return strings.Join(parts, "; ")
}

// down returns the kinds of request that fail for every client.
func (all outcomes) down() string {
	_, failed := all.where(isFailure).rank((*nodev1.CallOutcome).GetMethod)
	_, served := all.where(func(o *nodev1.CallOutcome) bool { return o.GetReason() == "" }).rank((*nodev1.CallOutcome).GetMethod)
	var kinds []string
	if failed["QueryMetadata"]+failed["QueryMetadataLabels"] >= repeated && served["QueryMetadata"]+served["QueryMetadataLabels"] == 0 {
		kinds = append(kinds, "queries")
	}
	if failed["AddBlock"] >= repeated && served["AddBlock"] == 0 {
		kinds = append(kinds, "writes")
	}
	return strings.Join(kinds, " and ")
}

// examineStrangers mentions a client that keeps being rejected, and that no router knows. A restarted router knows
// nobody, so this is a warning if segment-writers or workers are missed.
func (d *review) examineStrangers() {
	reason, alike := d.outcomes().where(isStranger).commonest()
	clients, rejected := alike.rank((*nodev1.CallOutcome).GetClient)
	if len(clients) == 0 || rejected[clients[0]] < repeated {
		return
	}
	f := &nodev1.Finding{
		Severity: info, Code: findingcode.ClientRefused, Subject: "client " + cmp.Or(clients[0], "unknown"),
		Cause:       "its connections are refused, because " + reason.Text + ": " + alike[0].GetLastError(),
		Consequence: "if it is a part of Pyroscope, all its requests fail", Command: reason.Remedy,
	}
	if hasCode(d.findings, findingcode.AddsByDeadLetters, findingcode.AddsStopped, findingcode.CompactionLate) {
		f.Severity = warning
	}
	d.find(f)
}

func hasCode(findings []*nodev1.Finding, codes ...string) bool {
	return slices.ContainsFunc(findings, func(f *nodev1.Finding) bool { return slices.Contains(codes, f.GetCode()) })
}
