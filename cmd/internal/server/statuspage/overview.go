package statuspage

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/cli/survey"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// maxFindings bounds the findings on the page. The most severe ones come first.
const maxFindings = 50

type overviewView struct {
	// Severity is that of the worst finding, or "good".
	Severity string
	Findings []finding
	// MoreFindings is the number of findings that are left out.
	MoreFindings        uint64
	Cluster             *clusterv1.Cluster
	Nodes, NodesAlive   int
	Blocks, ObjectBytes uint64
	// GroupsMissing is set if the sizes lack a group, because none of its nodes responded.
	GroupsMissing bool
	Versions      []string
	Charts        []chart
}

type finding struct {
	Severity, Code, Subject, Cause, Consequence string
	Remedy                                      []phrase
}

// phrase is a part of a finding's advice: plain words, followed by a command to copy.
type phrase struct{ Words, Command string }

func (p *Pages) overview(ctx context.Context, f *frame) overviewView {
	found := p.survey(ctx)
	m := found.Status.GetMap()
	v := overviewView{Severity: "good", Cluster: m.GetCluster(), Charts: p.charts(f)}
	findings := found.Findings()
	slices.SortStableFunc(findings, func(a, b *nodev1.Finding) int {
		return cmp.Or(cmp.Compare(b.GetSeverity(), a.GetSeverity()), cmp.Compare(a.GetCode(), b.GetCode()), cmp.Compare(a.GetSubject(), b.GetSubject()))
	})
	for _, found := range findings[:min(len(findings), maxFindings)] {
		v.Findings = append(v.Findings, newFinding(found, f.Details))
	}
	v.MoreFindings = uint64(len(findings) - len(v.Findings))
	if len(findings) > 0 && findings[0].GetSeverity() > nodev1.Finding_SEVERITY_INFO {
		v.Severity = v.Findings[0].Severity
	}
	versions := map[string]bool{}
	for _, node := range nodesOf(found.Status, nil) {
		v.Nodes++
		if node.Error == "" {
			v.NodesAlive++
		}
		versions[node.GetVersion()] = true
	}
	v.Versions = slices.Sorted(maps.Keys(versions))
	for _, group := range groupsOf(found.Status) {
		v.Blocks, v.ObjectBytes = v.Blocks+group.Blocks, v.ObjectBytes+group.ObjectBytes
		v.GroupsMissing = v.GroupsMissing || group.Responding == 0
	}
	return v
}

// survey makes the same calls as skerry doctor, but concurrently and only once.
func (p *Pages) survey(ctx context.Context) diagnosis.Survey {
	status := call(ctx, p.admin.Status, &adminv1.StatusRequest{})
	state := call(ctx, p.admin.ClusterState, &adminv1.ClusterStateRequest{})
	letters := call(ctx, p.admin.GetDLQStatus, &adminv1.GetDLQStatusRequest{})
	transfers := call(ctx, p.admin.TransferStatus, &adminv1.TransferStatusRequest{Limit: survey.LateOutboxes})
	compaction := call(ctx, p.admin.CompactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	s := diagnosis.Survey{Router: p.options.Address}
	var err error
	s.Status, err = status()
	if err != nil {
		// The router of this process fails this call only while it has no map.
		s.StatusFailure = &diagnosis.Failure{NoCluster: errorText(err)}
		return s
	}
	response, err := state()
	if err != nil {
		s.StateFailure = &diagnosis.Failure{Cause: errorText(err)}
	}
	s.State = response.GetState()
	// Errors are ignored here, because nodes and groups that do not respond are reported by separate findings.
	s.DeadLetters, _ = letters()
	s.Transfers, _ = transfers()
	s.Compaction, _ = compaction()
	s.BucketFaults = survey.BucketFaults(s.DeadLetters.GetNodes())
	return s
}

var (
	// A command in a remedy follows a colon or a semicolon, and ends at the next punctuation.
	commandInRemedy = regexp.MustCompile(`(?:^|[:;] )(skerry [^;(]*?)(?:$|;|, | \(| and | or | then )`)
	// nameless matches those subjects of findings that cannot contain a tenant name.
	nameless = regexp.MustCompile(`^(nodes?|groups?) [0-9a-f, -]+$`)
)

// newFinding converts a finding for display. For a viewer who may not see details, it omits the texts, because they can contain
// tenant names.
func newFinding(found *nodev1.Finding, details bool) finding {
	f := finding{Severity: enumWord(found.GetSeverity(), "SEVERITY_"), Code: found.GetCode()}
	if details || nameless.MatchString(found.GetSubject()) {
		f.Subject = found.GetSubject()
	}
	if !details {
		return f
	}
	f.Cause, f.Consequence = found.GetCause(), found.GetConsequence()
	for rest := found.GetCommand(); rest != ""; {
		at := commandInRemedy.FindStringSubmatchIndex(rest)
		// A command that contains quotes is shown as plain text, because the punctuation that seems to end it may be part of a quoted name.
		if at == nil || strings.ContainsAny(rest[at[2]:at[3]], `'"`) {
			f.Remedy = append(f.Remedy, phrase{Words: rest})
			break
		}
		f.Remedy, rest = append(f.Remedy, phrase{Words: rest[:at[2]], Command: rest[at[2]:at[3]]}), rest[at[3]:]
	}
	return f
}

func (p *Pages) charts(f *frame) []chart {
	samples, _ := p.history.read()
	return []chart{
		newChart("Adds", "/s", samples, f.Now, func(s sample) float64 { return s.adds }),
		newChart("Queries to groups", "/s", samples, f.Now, func(s sample) float64 { return s.queries }),
		newChart("Compaction lag", "s", samples, f.Now, func(s sample) float64 { return s.lag.Seconds() }),
		newChart("Add latency, p99", "ms", samples, f.Now, func(s sample) float64 { return s.addLatency }),
		newChart("Query latency, p99", "ms", samples, f.Now, func(s sample) float64 { return s.queryLatency }),
		newChart("Dead letters waiting", "", samples, f.Now, func(s sample) float64 { return float64(s.deadLetters) }),
	}
}
