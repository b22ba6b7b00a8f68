package overrides

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/internal/patterns"
	"github.com/skerrydb/skerry/internal/textfile"
	"github.com/skerrydb/skerry/planner/adaptive"
)

// Overrides is the parsed content of a file, by tenant. It is immutable once it has been returned.
type Overrides struct {
	// Named is the set of all tenants that have an entry, even if it has only limits that Skerry ignores.
	Named map[string]bool
	// Periods has the per-tenant retention periods, where 0 means forever. Tenants in Doubts have the period 0.
	Periods map[string]time.Duration
	// StoredBytes has the per-tenant size limits, where 0 means none.
	StoredBytes map[string]uint64
	// Doubts has the tenants whose retention period is uncertain because of an error in the file. It maps each tenant to the text
	// of that error. No data of these tenants may expire.
	Doubts map[string]string
	// Patterns has the keys of Periods and StoredBytes that look like patterns. They are no errors, because a name may contain *.
	Patterns patterns.Set
	// Placement has the per-tenant limits of adaptive placement.
	Placement map[string]adaptive.Override
	// Reads has the per-tenant read limits.
	Reads map[string]ReadLimits
	// Faults has the first errors in the file, with line numbers. FaultCount is the total number of errors.
	Faults     []string
	FaultCount int
	// Warnings names the first few unknown limits that were ignored (see MayBeNew). They are not errors.
	Warnings []string
	// V1Retention is the set of tenants that have the retention key of Pyroscope v1, which has no effect.
	V1Retention map[string]bool
	// Digest is a checksum of Periods and StoredBytes. It is 0 if both are empty.
	Digest uint64
	// Mistakes has, for each tenant, an error in its placement or read limits.
	Mistakes map[string]string
	// KeptPlacement and KeptReads have the Mistakes of the tenants whose limits are those of the previous content.
	KeptPlacement, KeptReads map[string]string

	// shared describes each file that has Skerry's own limits, although it seems to be read by Pyroscope too.
	shared []string
}

// ReadLimits limits the resources that one tenant's queries may use on a node. A nil field means that the default applies.
type ReadLimits struct {
	// AtATime limits the concurrent queries on one replica, including queued queries.
	AtATime *uint64
	// AnswerBytes limits the size of the response from each group.
	AnswerBytes *uint64
	// Time limits how long a query may run in a group's store.
	Time *time.Duration
}

// faultsMax limits the number of errors that are reported individually.
const faultsMax = 10

// Parse parses the content of a file. It fails if an error cannot be attributed to particular tenants. Errors that affect only some
// tenants are reported in Overrides.Faults.
func Parse(content []byte) (*Overrides, error) {
	parsed, err := parse(content)
	if err == nil && parsed.FaultCount == 0 {
		return parsed, nil
	}
	// A wrong encoding, or characters from copy and paste, cause confusing errors about lines that look correct.
	cause := cmp.Or(textfile.Check(content), textfile.CheckPasted(content))
	switch {
	case cause != nil && err != nil:
		err = fmt.Errorf("%w; %w", cause, err)
	case cause != nil && !strings.Contains(parsed.Faults[0], "(U+"): // unless the error names the character already
		parsed.Faults[0] += "; " + cause.Error()
	}
	return parsed, err
}

func parse(content []byte) (*Overrides, error) {
	if len(bytes.TrimSpace(content)) == 0 {
		// An empty file is probably still being written. Accepting it would shorten retention periods.
		return nil, errors.New("the file is empty: write `overrides: {}` if no tenant has overrides")
	}
	document, err := decode(content)
	if err != nil {
		return nil, err
	}
	r := &reader{left: entriesMax, hints: map[string]string{}, parsed: &Overrides{
		Periods: map[string]time.Duration{}, Doubts: map[string]string{}, Placement: map[string]adaptive.Override{},
		StoredBytes: map[string]uint64{}, Reads: map[string]ReadLimits{}, V1Retention: map[string]bool{},
		Named: map[string]bool{}, Mistakes: map[string]string{},
		KeptPlacement: map[string]string{}, KeptReads: map[string]string{},
	}}
	if err := r.document(document); err != nil {
		return nil, err
	}
	if r.left <= 0 {
		return nil, fmt.Errorf("the file has more than %d keys once its YAML aliases (*NAME) are expanded: use fewer keys or aliases", entriesMax)
	}
	if r.ofSkerry != "" && r.ofPyroscope != "" {
		r.parsed.shared = []string{fmt.Sprintf("the file has both Pyroscope's limit %s and Skerry's limit %s, which Pyroscope refuses",
			r.ofPyroscope, r.ofSkerry)}
	}
	r.parsed.finish()
	return r.parsed, nil
}

// finish sets what follows from the tenants' entries.
func (o *Overrides) finish() {
	for tenant := range o.Doubts {
		o.Periods[tenant] = 0
	}
	o.Patterns = patterns.Among(slices.AppendSeq(slices.Collect(maps.Keys(o.Periods)), maps.Keys(o.StoredBytes)))
	o.Digest = digest(o.Periods) + digest(o.StoredBytes)
}

// digest returns a checksum of the limits that does not depend on the iteration order.
func digest[Limit time.Duration | uint64](limits map[string]Limit) (sum uint64) {
	for tenant, limit := range limits {
		h := fnv.New64a()
		fmt.Fprintf(h, "%d %s", limit, tenant)
		sum += h.Sum64()
	}
	return sum
}

// decode returns the file's single YAML document, or nil if there is none. It truncates the parser's errors, because they quote the file.
func decode(content []byte) (*yaml.Node, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	var document, more yaml.Node
	switch err := decoder.Decode(&document); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("%.300s", err)
	}
	switch err := decoder.Decode(&more); {
	case errors.Is(err, io.EOF):
	case err != nil:
		return nil, fmt.Errorf("%.300s", err)
	case !empty(more.Content[0]):
		return nil, fmt.Errorf("line %d: a second document begins here, but only one YAML document is allowed: "+
			"put all tenants under one `overrides` key", more.Content[0].Line)
	}
	return document.Content[0], nil
}

func empty(node *yaml.Node) bool {
	return node.Kind == yaml.ScalarNode && node.ShortTag() == "!!null"
}

func (r *reader) document(document *yaml.Node) error {
	if document != nil && !empty(document) && document.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: the file must begin with the key `overrides`, with the tenants indented below it", document.Line)
	}
	var section *yaml.Node
	for _, e := range r.entries(document) {
		switch {
		case e.name != "overrides" && known[e.name]:
			return fmt.Errorf("line %d: %s belongs to no tenant: write it under a tenant in `overrides`", e.line, e.name)
		case disguisedLimit(e.name):
			return fmt.Errorf("line %d: %s", e.line, disguisedLimitText(e.name))
		case e.name != "overrides":
			// The key is either another component's setting, or a tenant that was not indented.
			r.strays(e)
		case e.again != 0:
			return fmt.Errorf("line %d: `overrides` appears a second time: write all tenants under one `overrides`", e.again)
		default:
			section = e.value
		}
	}
	switch {
	case section == nil:
		return errors.New("the file has no `overrides` key: write `overrides: {}` if no tenant has overrides")
	case empty(section):
		// The file may still be being written.
		return errors.New("the key `overrides` has no value: write `overrides: {}` if no tenant has overrides")
	case section.Kind != yaml.MappingNode:
		return fmt.Errorf("line %d: `overrides` is not a mapping of tenants: write each tenant as a key, "+
			"as in `overrides: {TENANT: {retention_period: 31d}}`", section.Line)
	}
	return r.tenants(r.entries(section))
}

// tenants reads the `overrides` section.
func (r *reader) tenants(entries []entry) error {
	// above is the previous tenant's name, and bare is true if that tenant has no limits, which may mean that they were not indented.
	above, bare := "", false
	for i, e := range entries {
		// A tenant may have the name of a limit, such as sampling.
		isLimit := known[e.name] && !r.hasLimits(e)
		switch {
		case isLimit && i == 0:
			return fmt.Errorf("line %d: %s belongs to no tenant: write it under a tenant", e.line, e.name)
		case isLimit:
			// The limit was not indented, and belongs to the previous tenant.
			r.suspendRetention(e.line, fmt.Sprintf("%s is indented like a tenant, but is a limit: indent it under its tenant", e.name), e.name, above)
			continue
		case disguisedLimit(e.name):
			r.suspendRetention(e.line, disguisedLimitText(e.name), above)
			continue
		}
		r.checkName(e)
		switch {
		case e.again != 0:
			r.suspendRetention(e.again, fmt.Sprintf("tenant %.64q appears a second time, first in line %d: merge the two entries", e.name, e.line), e.name)
		case !empty(e.value) && e.value.Kind != yaml.MappingNode:
			about := []string{e.name}
			if bare {
				about = append(about, above)
			}
			r.suspendRetention(e.line, fmt.Sprintf("tenant %.64q is not a mapping of limits: "+
				"indent its limits below it, as in `retention_period: 31d`", e.name), about...)
			continue
		}
		above, bare = e.name, empty(e.value)
		r.tenant(e.name, r.entries(e.value))
	}
	return nil
}

// tenant reads the limits of one tenant.
func (r *reader) tenant(tenant string, entries []entry) {
	r.parsed.Named[tenant] = true
	limits := map[string]*yaml.Node{}
	for _, e := range entries {
		switch {
		case e.again != 0:
			r.suspendRetention(e.again, fmt.Sprintf("%.64q of tenant %.64q appears a second time, first in line %d: remove one", e.name, tenant, e.line), tenant)
		case !known[e.name]:
			r.unknownLimit(tenant, e)
			r.strays(e)
		default:
			limits[e.name] = e.value
			r.noteOwner(e.name)
		}
	}
	if limits[v1Retention] != nil {
		r.parsed.V1Retention[tenant] = true
	}
	v := values{tenant: tenant}
	if period := v.period(limits["retention_period"]); period != nil {
		r.parsed.Periods[tenant] = *period
	}
	if limit := v.between(limits["skerry_max_stored_bytes"], "skerry_max_stored_bytes", 0, 1<<60); limit != nil {
		r.parsed.StoredBytes[tenant] = *limit
	}
	for _, f := range v.faults {
		r.suspendRetention(f.line, f.text, tenant)
	}
	v.faults = nil
	if own := v.placement(limits); own != (adaptive.Override{}) {
		r.parsed.Placement[tenant] = own
	}
	if own := v.reads(limits); own != (ReadLimits{}) {
		r.parsed.Reads[tenant] = own
	}
	for _, f := range v.faults {
		r.parsed.Mistakes[tenant] = r.fault(f.line, f.text)
	}
}

// strays looks for tenants that were indented wrongly, so that they are not directly below `overrides`. It suspends their
// retention, because otherwise the default period would delete their data. Mappings with a YAML anchor are skipped, because they
// are templates for aliases.
func (r *reader) strays(e entry) {
	if e.value.Kind != yaml.MappingNode || e.value.Anchor != "" {
		return
	}
	if r.hasLimits(e) {
		text := fmt.Sprintf("%.64q looks like a tenant with limits, but is not directly under `overrides`: correct its indentation", e.name)
		r.suspendRetention(e.line, text, append(probablyMeant(e.name), e.name)...)
		return
	}
	for _, deeper := range r.entries(e.value) {
		r.strays(deeper)
	}
}

func (r *reader) hasLimits(e entry) bool {
	return slices.ContainsFunc(r.entries(e.value), func(limit entry) bool { return known[limit.name] })
}
