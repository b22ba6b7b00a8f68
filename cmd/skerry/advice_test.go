package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// advised returns the command lines that doctor's findings recommend. It adds -dry-run to those that would change something.
func (s *site) advised() []string {
	var diagnosis struct{ Findings []struct{ Command string } }
	_, said := skerry(s.t, "doctor", "-o", "json", "-addr", s.addr)
	_ = json.NewDecoder(strings.NewReader(said)).Decode(&diagnosis) // on an error there is no advice, and the caller retries
	var lines []string
	for _, finding := range diagnosis.Findings {
		for _, match := range inSentence.FindAllStringSubmatch(finding.Command, -1) {
			command, rest := cli.Find(commands(), strings.Fields(match[1]))
			if command == nil {
				s.t.Fatalf("doctor advises a command that does not exist: %s", finding.Command)
			}
			if command.Args == "" && len(rest) > 0 && !strings.HasPrefix(rest[0], "-") {
				rest = nil // the remaining words are prose, not arguments
			}
			if command.FlagSet().Lookup("dry-run") != nil {
				rest = append(rest, "-dry-run")
			}
			lines = append(lines, strings.Join(append([]string{command.Name}, rest...), " "))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(lines)))
}

// wantAdviceAccepted waits until doctor advises a command that matches the pattern, and until all commands that doctor advises
// succeed.
func (s *site) wantAdviceAccepted(pattern string) {
	s.t.Helper()
	last := ""
	defer func() { s.t.Log(last) }()
	soon(s.t, fmt.Sprintf("doctor advises %q, and its advice is accepted", pattern), func() bool {
		lines := s.advised()
		last = fmt.Sprintf("doctor advises %q", lines)
		if !slices.ContainsFunc(lines, regexp.MustCompile(pattern).MatchString) {
			return false
		}
		for _, line := range lines {
			if code, said := skerry(s.t, append(strings.Fields(line), "-addr", s.addr)...); code != 0 {
				last += fmt.Sprintf("; skerry %s exits with %d: %s", line, code, said)
				return false
			}
		}
		return true
	})
}

// Two nodes are lost first, which costs several groups their majority. Then a third is lost, which costs the directory its
// majority.
func TestAdviceIsAccepted(t *testing.T) {
	t.Parallel()
	s := newSite(t, 5, "-groups", "4")
	// Find two nodes that are both voters of two groups. Such a pair must exist: four groups of three voters contain twelve pairs of
	// nodes, but five nodes form only ten distinct pairs.
	var ids []string
	for _, n := range s.nodes {
		ids = append(ids, n.nodeID())
	}
	groups, first, second := s.layout().GetGroups()[1:], 0, 0
	for i := range ids {
		for j := range i {
			shared := slices.DeleteFunc(slices.Clone(groups), func(g *clusterv1.Group) bool { return g.ReplicaOn(ids[i]) == nil || g.ReplicaOn(ids[j]) == nil })
			if len(shared) > 1 {
				first, second = i, j
			}
		}
	}
	left := slices.DeleteFunc(slices.Clone(s.nodes), func(n *process) bool { return n == s.nodes[first] || n == s.nodes[second] })
	s.ask(left[0].grpc)
	s.push(1)
	s.nodes[first].kill()
	s.nodes[second].kill()
	s.wantAdviceAccepted(`^recover \d+ \d+`)
	left[1].kill()
	s.wantAdviceAccepted(`^recover -from`)
}
