package statuspage

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/server/monitor"
	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/retry"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// A card shows at most maxPerCard findings.
const maxPerCard = 10

type overviewView struct {
	Verdict diagnosis.Verdict
	// Cards are sorted by severity.
	Cards             []*card
	Cluster           *clusterv1.Cluster
	Nodes, NodesAlive int
	totals
	// Moving is set while two groups hold the same range. The totals are then those from before, if there are any.
	Moving bool
	// GroupsMissing is set if the sizes lack a group, because none of its nodes responded.
	GroupsMissing bool
	Versions      []string
	Charts        []chart
	Marks         []eventMark
	// Migration is nil unless a mirror is active.
	Migration *diagnosis.Migration
	// BillUnknown says why the requests are not known now. Bill is then the last that was known, or nil.
	Bill        *bill
	BillUnknown string
	Roles       []roleView
}

type totals struct {
	Blocks, ObjectBytes uint64
	Counted             time.Time
}

// bill is the cost of the bucket requests at one time.
type bill struct {
	*usage.Requests
	Counted time.Time
}

// updateBill keeps the cost that a status of compaction gives, or returns why it gives none.
func (p *Pages) updateBill(compaction *adminv1.CompactionStatusResponse) error {
	objects, err := usage.ObjectsPerSecond(compaction.GetGroups())
	if err == nil {
		p.bill.Store(&bill{usage.S3Prices.Of(objects), time.Now()})
	}
	return err
}

// watchBill keeps the cost fresh while nobody loads the page, because a new leader needs minutes to count again.
func (p *Pages) watchBill(ctx context.Context) {
	for retry.Pause(ctx, time.Minute) {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		compaction, _ := p.admin.CompactionStatus(limited, &adminv1.CompactionStatusRequest{Limit: 1})
		cancel()
		_ = p.updateBill(compaction) // The page shows the age of the last figure.
	}
}

// card holds the findings with one severity and code. Adjacent findings that share a consequence and a remedy show them once, on the last finding.
type card struct {
	Severity, Code string
	Findings       []finding
	// More is the number of findings that are left out.
	More int
}

type finding struct{ Subject, Cause, Consequence, Remedy string }

func (p *Pages) overview(ctx context.Context, f *frame) overviewView {
	since := f.Now.Add(-historyLength).UnixNano()
	lastHour := monitor.Call(ctx, p.admin.ListEvents, &nodev1.ListEventsRequest{Since: since, Limit: nodev1.EventsMax})
	found := monitor.Survey(ctx, p.admin, p.options.Address)
	listed, _ := lastHour() // The tab Events reports errors.
	m := found.Status.GetMap()
	readable := f.readable(m)
	v := overviewView{Verdict: f.headline(found.Verdict(), m), Cards: cardsOf(found.Findings(), f.Details, readable), Cluster: m.GetCluster()}
	v.Roles = rolesOf(found.Activity)
	if v.Migration = found.Migration(); v.Migration != nil {
		v.Migration.Next = readable(v.Migration.Next)
	}
	if v.Migration != nil {
		v.BillUnknown = "during the migration"
	} else {
		if err := p.updateBill(found.Compaction); err != nil {
			v.BillUnknown = err.Error()
		}
		v.Bill = p.bill.Load()
	}
	v.Charts = p.charts(f)
	v.Marks = marksOf(events.Tell(listed, nil), f, v.Charts[0].Span)
	versions := map[string]bool{}
	for _, node := range nodesOf(found.Status, nil, nil) {
		v.Nodes++
		if node.Error == "" {
			v.NodesAlive++
		}
		versions[node.GetVersion()] = true
	}
	v.Versions = slices.Sorted(maps.Keys(versions))
	for _, group := range groupsOf(found.Status) {
		v.Blocks, v.ObjectBytes = v.Blocks+group.Blocks, v.ObjectBytes+group.ObjectBytes
		v.GroupsMissing = v.GroupsMissing || group.Responding == 0 && group.Ranges > 0
	}
	if v.Moving = sharesRange(found.Status); v.Moving {
		v.totals = *cmp.Or(p.totals.Load(), &totals{})
	} else if !v.GroupsMissing {
		v.Counted = time.Now()
		p.totals.Store(new(v.totals))
	}
	return v
}

// sharesRange reports whether two groups may both count the blocks of a range. Replicas report at different moments,
// so one may still own a range whose move another has finished.
func sharesRange(status *adminv1.StatusResponse) bool {
	owners := map[uint64]uint64{}
	for _, node := range status.GetNodes() {
		for _, replica := range node.GetReplicas() {
			if len(replica.GetMoves()) > 0 {
				return true
			}
			for _, r := range replica.GetRanges() {
				if owner, owned := owners[r.GetRangeId()]; owned && owner != replica.GetGroupId() {
					return true
				}
				owners[r.GetRangeId()] = replica.GetGroupId()
			}
		}
	}
	return false
}

var (
	// nameless matches the subject of a finding if it names only nodes or groups, such as "group 3", and so cannot reveal a tenant name.
	nameless = regexp.MustCompile(`^(nodes?|groups?) [0-9a-f, -]+( and \d+ more)?$`)
)

// readable returns a function that prepares the text of a finding for display, and completes its commands.
func (f *frame) readable(m *clusterv1.RangeMap) func(string) string {
	readable := findings.Readable(m)
	return func(text string) string { return f.complete(readable(text)) }
}

// headline prepares a verdict for display. A viewer who may not see details gets no text that can contain a tenant name.
func (f *frame) headline(v diagnosis.Verdict, m *clusterv1.RangeMap) diagnosis.Verdict {
	if !f.Details {
		v.Tenants, v.Evidence = nil, nil
		if v.Code != "" && v.Code != findingcode.CompactionLate && v.Code != findingcode.CompactionPaused {
			v.Cause, v.Remedy = "there is a finding: "+v.Code, "see its cause and remedy: "+f.Command("doctor")
			if findingcode.RoleOf(v.Code) == findingcode.MissingData {
				v.Cause = "queries may miss profiles: " + v.Code
			}
			if !v.Outage && v.Code != findingcode.CallsFailing {
				v.Effect = v.Besides
			} else if !v.Outage {
				v.Effect, _, _ = strings.Cut(v.Effect, ": ") // The rest names clients.
			}
		}
	}
	readable := f.readable(m)
	v.Cause, v.Effect, v.Remedy = readable(v.Cause), readable(v.Effect), readable(v.Remedy)
	for _, texts := range [][]string{v.Nodes, v.Evidence} {
		for i, text := range texts {
			texts[i] = readable(text)
		}
	}
	return v
}

// cardsOf puts findings of one kind on one card. For a viewer who may not see details, it omits the texts, because they can contain
// tenant names.
func cardsOf(findings []*nodev1.Finding, details bool, readable func(string) string) (cards []*card) {
	slices.SortStableFunc(findings, func(a, b *nodev1.Finding) int {
		return cmp.Or(diagnosis.CompareFindings(a, b),
			cmp.Compare(a.GetConsequence(), b.GetConsequence()), cmp.Compare(a.GetCommand(), b.GetCommand()), cmp.Compare(a.GetSubject(), b.GetSubject()))
	})
	c := &card{}
	for _, found := range diagnosis.Fold(findings) {
		if severity := enumWord(found.GetSeverity(), "SEVERITY_"); c.Severity != severity || c.Code != found.GetCode() {
			c = &card{Severity: severity, Code: found.GetCode()}
			cards = append(cards, c)
		}
		f := finding{readable(found.GetSubject()), readable(found.GetCause()), readable(found.GetConsequence()), readable(found.GetCommand())}
		switch last := len(c.Findings) - 1; {
		case last+1 == maxPerCard:
			c.More++
			continue
		case !details:
			f = finding{Subject: readable(nameless.FindString(found.GetSubject()))}
		case last >= 0 && c.Findings[last].Consequence == f.Consequence && c.Findings[last].Remedy == f.Remedy:
			c.Findings[last].Consequence, c.Findings[last].Remedy = "", ""
		}
		c.Findings = append(c.Findings, f)
	}
	return cards
}

func (p *Pages) charts(f *frame) []chart {
	samples, _ := p.history.read()
	return []chart{
		newChart("Writes", "/s", samples, f.Now, func(s sample) float64 { return s.adds }),
		newChart("Queries to groups", "/s", samples, f.Now, func(s sample) float64 { return s.queries }),
		newChart("Failed calls", "/s", samples, f.Now, func(s sample) float64 { return s.failed }),
		newChart("Refused calls", "/s", samples, f.Now, func(s sample) float64 { return s.refused }),
		newChart("Write latency, p99", "ms", samples, f.Now, func(s sample) float64 { return s.addLatency }),
		newChart("Query latency, p99", "ms", samples, f.Now, func(s sample) float64 { return s.queryLatency }),
		newChart("Compaction lag", "s", samples, f.Now, func(s sample) float64 { return s.lag }),
		newChart("Dead letters waiting", "", samples, f.Now, func(s sample) float64 { return s.deadLetters }),
	}
}
