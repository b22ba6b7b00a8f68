package overrides

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"regexp"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/planner/adaptive"
)

// Overrides are what a file says, by tenant. They are not changed any more.
type Overrides struct {
	// Retention periods, 0 for ever, of tenants that have one of their own, and of
	// those whose period is in doubt: theirs is 0.
	Periods map[string]time.Duration
	// Why the period of a tenant is in doubt: what may have been meant is not what the
	// file says, so nothing of the tenant may expire.
	Doubts map[string]string
	// Limits of adaptive placement, of tenants that have some of their own.
	Placement map[string]adaptive.Override
	// Limits of reads, of tenants that have some of their own.
	Reads map[string]ReadLimits
	// What is wrong in the file, with its lines: the first ones, and how many there are.
	Faults     []string
	FaultCount int
	// The same for the same periods; 0 for none.
	Digest uint64

	// Tenants with a limit that is wrong, other than their period.
	mistaken map[string]bool
}

// ReadLimits bound what the questions of one tenant may take of a node. What is nil is as
// for all tenants.
type ReadLimits struct {
	// Questions at a time that a replica of a group answers, with those that wait.
	AtATime *uint64
	// Bytes of an answer, of each group.
	AnswerBytes *uint64
	// How long a question may work in a group's store.
	Time *time.Duration
}

// Faults that are told one by one.
const faultsMax = 10

// Parse returns what a file's content says. It fails if nobody can tell of which
// tenants it speaks; what is wrong about one tenant is among the faults.
func Parse(content []byte) (*Overrides, error) {
	if len(bytes.TrimSpace(content)) == 0 {
		// Most likely it is being written. Taken at its word it would shorten periods.
		return nil, errors.New("the file is empty: write `overrides: {}` if no tenant has overrides")
	}
	document, err := decode(content)
	if err != nil {
		return nil, err
	}
	r := &reader{left: entriesMax, said: &Overrides{
		Periods: map[string]time.Duration{}, Doubts: map[string]string{}, Placement: map[string]adaptive.Override{},
		Reads: map[string]ReadLimits{}, mistaken: map[string]bool{},
	}}
	if err := r.document(document); err != nil {
		return nil, err
	}
	if r.left <= 0 {
		return nil, fmt.Errorf("with its aliases (*NAME) the file has more than %d keys: write fewer", entriesMax)
	}
	for tenant := range r.said.Doubts {
		r.said.Periods[tenant] = 0
	}
	r.said.Digest = digest(r.said.Periods)
	return r.said, nil
}

// digest is a sum, for which the order does not matter.
func digest(periods map[string]time.Duration) (sum uint64) {
	for tenant, period := range periods {
		h := fnv.New64a()
		fmt.Fprintf(h, "%d %s", period, tenant)
		sum += h.Sum64()
	}
	return sum
}

// explain names causes of which the parser speaks in its own terms. Its errors quote the file.
func explain(content []byte, err error) error {
	if before, _, found := bytes.Cut(bytes.ToValidUTF8(content, []byte{0}), []byte{0}); found && strings.Contains(err.Error(), "UTF-8") {
		return fmt.Errorf("line %d is not in UTF-8: save the file in that encoding", bytes.Count(before, []byte("\n"))+1)
	}
	if indentedByTabs.Match(content) {
		return fmt.Errorf("%.300s; YAML takes no tabs to indent a line: write spaces", err)
	}
	return fmt.Errorf("%.300s", err)
}

var indentedByTabs = regexp.MustCompile(`(?m)^ *\t`)

// decode returns the only document of a file; nil if there is none.
func decode(content []byte) (*yaml.Node, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	var document, more yaml.Node
	switch err := decoder.Decode(&document); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, explain(content, err)
	}
	switch err := decoder.Decode(&more); {
	case errors.Is(err, io.EOF):
	case err != nil:
		return nil, explain(content, err)
	case !empty(more.Content[0]):
		return nil, fmt.Errorf("line %d: a second document begins: write one `overrides` with all tenants", more.Content[0].Line)
	}
	return document.Content[0], nil
}

func empty(node *yaml.Node) bool {
	return node.Kind == yaml.ScalarNode && node.ShortTag() == "!!null"
}

// document reads the whole file.
func (r *reader) document(document *yaml.Node) error {
	if document != nil && !empty(document) && document.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: the file must begin with the key `overrides`, and tenants below it", document.Line)
	}
	var section *yaml.Node
	for _, e := range r.entries(document) {
		switch {
		case e.name != "overrides" && known[e.name]:
			return fmt.Errorf("line %d: %s stands there for no tenant: write it below one, below `overrides`", e.line, e.name)
		case disguisedLimit(e.name):
			return fmt.Errorf("line %d: %s", e.line, disguisedLimitText(e.name))
		case e.name != "overrides":
			// Of others, or tenants that were not indented.
			r.strays(e)
		case e.again != 0:
			return fmt.Errorf("line %d: `overrides` stands there for a second time: write all tenants below one", e.again)
		default:
			section = e.value
		}
	}
	switch {
	case section == nil:
		return errors.New("the file has no `overrides`: write `overrides: {}` if no tenant has any")
	case empty(section):
		// As in a file that is being written.
		return errors.New("`overrides` is followed by nothing: write `overrides: {}` if no tenant has any")
	case section.Kind != yaml.MappingNode:
		return fmt.Errorf("line %d: `overrides` is followed by no tenants: write each as a key, as in `overrides: {TENANT: {retention_period: 31d}}`", section.Line)
	}
	return r.tenants(r.entries(section))
}

// tenants reads the section of overrides.
func (r *reader) tenants(entries []entry) error {
	// The tenant above, and whether it has no limits below it: they may stand beside it.
	above, bare := "", false
	for i, e := range entries {
		switch {
		case known[e.name] && i == 0:
			return fmt.Errorf("line %d: %s stands there for no tenant: write it below one", e.line, e.name)
		case known[e.name]:
			// It was not indented, and belongs to the tenant above.
			r.doubt(e.line, fmt.Sprintf("%s stands beside the tenants: indent it, below the tenant that it is for", e.name), e.name, above)
			continue
		case disguisedLimit(e.name):
			r.doubt(e.line, disguisedLimitText(e.name), above)
			continue
		}
		r.checkName(e)
		switch {
		case e.again != 0:
			r.doubt(e.again, fmt.Sprintf("tenant %.64q stands there for a second time, first in line %d: join the two", e.name, e.line), e.name)
		case !empty(e.value) && e.value.Kind != yaml.MappingNode:
			about := []string{e.name}
			if bare {
				about = append(about, above)
			}
			r.doubt(e.line, fmt.Sprintf("tenant %.64q is followed by no limits: write them below it, as in `retention_period: 31d`", e.name), about...)
			continue
		}
		above, bare = e.name, empty(e.value)
		r.tenant(e.name, r.entries(e.value))
	}
	return nil
}

// tenant reads the limits of one.
func (r *reader) tenant(tenant string, entries []entry) {
	limits := map[string]*yaml.Node{}
	for _, e := range entries {
		switch {
		case e.again != 0:
			r.doubt(e.again, fmt.Sprintf("%.64q of tenant %.64q stands there for a second time, first in line %d: remove one", e.name, tenant, e.line), tenant)
		case !known[e.name]:
			r.doubt(e.line, fmt.Sprintf("tenant %.64q has the unknown limit %.64q: correct or remove it; the one of retention is retention_period", tenant, e.name), tenant)
			r.strays(e)
		default:
			limits[e.name] = e.value
		}
	}
	v := values{tenant: tenant}
	if period := v.period(limits["retention_period"]); period != nil {
		r.said.Periods[tenant] = *period
	}
	for _, f := range v.faults {
		r.doubt(f.line, f.text, tenant)
	}
	v.faults = nil
	if own := v.placement(limits); own != (adaptive.Override{}) {
		r.said.Placement[tenant] = own
	}
	if own := v.reads(limits); own != (ReadLimits{}) {
		r.said.Reads[tenant] = own
	}
	for _, f := range v.faults {
		r.fault(f.line, f.text)
		r.said.mistaken[tenant] = true
	}
}

// strays looks for tenants that stand somewhere else than right below overrides: by
// the default period their data would go. What has an anchor is there for others to
// refer to.
func (r *reader) strays(e entry) {
	if e.value.Kind != yaml.MappingNode || e.value.Anchor != "" {
		return
	}
	below := r.entries(e.value)
	for _, limit := range below {
		if known[limit.name] {
			text := fmt.Sprintf("%.64q has limits of a tenant, but does not stand right below `overrides`: correct its indentation", e.name)
			r.doubt(e.line, text, append(probablyMeant(e.name), e.name)...)
			return
		}
	}
	for _, deeper := range below {
		r.strays(deeper)
	}
}
