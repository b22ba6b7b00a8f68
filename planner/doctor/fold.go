package doctor

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// foldFrom is the number of nodes from which equal findings are shown as one. Fewer keep commands that can be copied.
const foldFrom = 3

// foldedNames is the number of nodes that a folded finding names.
const foldedNames = 5

var (
	oneNode = regexp.MustCompile(`^node \S+$`)
	// figures matches what differs between equal findings: words with digits, with the units and nouns that depend on them.
	figures  = regexp.MustCompile(`(groups? )?(\S*\d\S* ?)+([KMGT]iB|replicas?|and \d+ more )?`)
	duration = regexp.MustCompile(` (\d[\d.]*(ms|[hms]))+\b`)
)

// Fold prepares findings for people to read. It replaces the findings of several nodes by one, if they differ only in figures
// and addresses. That finding has the figures of the first node that it names, and its remedy says NODE for each node's id.
// Fold keeps the order, and does not change its argument.
func Fold(findings []*nodev1.Finding) (folded []*nodev1.Finding) {
	equal := map[string][]*nodev1.Finding{}
	for _, f := range findings {
		if oneNode.MatchString(f.GetSubject()) {
			equal[foldKey(f)] = append(equal[foldKey(f)], f)
		}
	}
	for _, f := range findings {
		same := equal[foldKey(f)]
		if len(same) < foldFrom || !oneNode.MatchString(f.GetSubject()) {
			folded = append(folded, f)
		} else if same[0] == f {
			folded = append(folded, foldEqual(same))
		}
	}
	return folded
}

func foldKey(f *nodev1.Finding) string {
	return f.GetSeverity().String() + f.GetCode() + figures.ReplaceAllString(f.GetCause()+"\n"+f.GetConsequence(), "#") + anyNodesRemedy(f)
}

func nodeOf(f *nodev1.Finding) string { return strings.TrimPrefix(f.GetSubject(), "node ") }

func anyNodesRemedy(f *nodev1.Finding) string {
	return strings.ReplaceAll(f.GetCommand(), nodeOf(f), "NODE")
}

// foldEqual starts with the node whose cause has the longest duration, because that is the slowest node, or the one that is
// affected for the longest time.
func foldEqual(same []*nodev1.Finding) *nodev1.Finding {
	same = slices.SortedFunc(slices.Values(same), func(a, b *nodev1.Finding) int {
		x, _ := time.ParseDuration(strings.TrimSpace(duration.FindString(a.Cause)))
		y, _ := time.ParseDuration(strings.TrimSpace(duration.FindString(b.Cause)))
		return cmp.Or(cmp.Compare(y, x), cmp.Compare(a.Subject, b.Subject))
	})
	var nodes []string
	for _, f := range same {
		nodes = append(nodes, nodeOf(f))
	}
	first := same[0]
	return &nodev1.Finding{
		Severity: first.Severity, Code: first.Code, Subject: nodeNames(nodes, foldedNames),
		Cause: "on " + nodes[0] + ", for example, " + first.Cause, Consequence: first.Consequence, Command: anyNodesRemedy(first),
	}
}
