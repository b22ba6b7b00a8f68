package overrides

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/internal/spelling"
)

// entriesMax limits the number of keys that are visited, because aliases can expand a small file enormously.
const entriesMax = 4 << 20

// reader collects the overrides of one file.
type reader struct {
	parsed *Overrides
	left   int // number of keys that may still be visited
	// hints caches the spelling suggestions for the first few unknown limits, because many tenants usually share such a limit.
	hints map[string]string
	// ofSkerry is the file's first limit that only Skerry knows, and ofPyroscope the first that only Pyroscope uses.
	ofSkerry, ofPyroscope string
}

// entry is a key and its value, with aliases resolved.
type entry struct {
	name  string
	line  int
	value *yaml.Node
	// again is the line number of the key's second occurrence, or 0 if the key is unique.
	again int
}

// entries lists the keys of a mapping in file order. After them come the keys that the mapping inherits through YAML's merge key
// (<<), unless the mapping sets them itself.
func (r *reader) entries(mapping *yaml.Node) []entry {
	var entries []entry
	r.merge(mapping, map[string]int{}, map[*yaml.Node]bool{}, &entries)
	return entries
}

func (r *reader) merge(mapping *yaml.Node, at map[string]int, merged map[*yaml.Node]bool, entries *[]entry) {
	// Merge each mapping only once, because a mapping may refer to itself.
	if mapping == nil || mapping.Kind != yaml.MappingNode || merged[mapping] {
		return
	}
	merged[mapping] = true
	own := len(*entries)
	var others []*yaml.Node
	for i := 0; i+1 < len(mapping.Content) && r.left > 0; i += 2 {
		r.left--
		key, value := resolve(mapping.Content[i]), resolve(mapping.Content[i+1])
		if key.ShortTag() == "!!merge" {
			others = append(others, value)
			continue
		}
		name := r.keyName(key)
		first, twice := at[name]
		switch {
		case !twice:
			at[name] = len(*entries)
			*entries = append(*entries, entry{name: name, line: mapping.Content[i].Line, value: value})
		case first >= own:
			(*entries)[first].again = mapping.Content[i].Line
		}
	}
	for _, other := range others {
		if other.Kind == yaml.SequenceNode {
			for _, one := range other.Content {
				r.merge(resolve(one), at, merged, entries)
			}
			continue
		}
		r.merge(other, at, merged, entries)
	}
}

// keyName returns the text of a key. The key may also be a list, which YAML allows and which people write to give several tenants
// the same limits.
func (r *reader) keyName(key *yaml.Node) string {
	if key.Kind == yaml.ScalarNode {
		return key.Value
	}
	r.left -= len(key.Content)
	var items []string
	for _, item := range key.Content {
		items = append(items, item.Value)
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// resolve returns what an alias stands for.
func resolve(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

// noteOwner remembers a known limit if only one of the two programs has a use for it.
func (r *reader) noteOwner(limit string) {
	switch {
	case !OfPyroscope(limit):
		r.ofSkerry = cmp.Or(r.ofSkerry, limit)
	case limit != "retention_period" && limit != "ingestion_tenant_shard_size" && !strings.HasPrefix(limit, "adaptive_placement_"):
		r.ofPyroscope = cmp.Or(r.ofPyroscope, limit)
	}
}

// fault records an error in a line.
func (r *reader) fault(line int, text string) string {
	text = fmt.Sprintf("line %d: %s", line, text)
	r.parsed.FaultCount++
	if len(r.parsed.Faults) < faultsMax {
		r.parsed.Faults = append(r.parsed.Faults, text)
	}
	return text
}

// suspendRetention records an error in a line, and adds the given tenants to Doubts so that none of their data expires.
func (r *reader) suspendRetention(line int, text string, tenants ...string) {
	text = r.fault(line, text)
	for _, tenant := range tenants {
		if r.parsed.Doubts[tenant] == "" {
			r.parsed.Doubts[tenant] = text
		}
	}
}

// unknownLimit warns once about each limit that a later Pyroscope release may have added. Any other unknown key suspends retention.
func (r *reader) unknownLimit(tenant string, e entry) {
	hint, seen := r.hints[e.name]
	if !seen && len(r.hints) < faultsMax {
		if near := spelling.Nearest(e.name, slices.Sorted(maps.Keys(known))); near != "" {
			hint = " (did you mean " + near + "?)"
		}
		r.hints[e.name] = hint
	}
	text := fmt.Sprintf("tenant %.64q has the unknown limit %.64q%s", tenant, e.name, hint)
	// A key with a retention period below it cannot be told from a tenant that is indented too far.
	hasPeriod := slices.ContainsFunc(r.entries(e.value), func(below entry) bool { return below.name == "retention_period" })
	switch {
	case hasPeriod || !MayBeNew(e.name, e.value):
		r.suspendRetention(e.line, text+": correct or remove it; retention is set with retention_period", tenant)
	case !seen && len(r.parsed.Warnings) < faultsMax:
		r.parsed.Warnings = append(r.parsed.Warnings, fmt.Sprintf("line %d: warning: %s, which Skerry ignores for all tenants", e.line, text))
	case !seen && len(r.parsed.Warnings) == faultsMax:
		r.parsed.Warnings = append(r.parsed.Warnings, "warning: there are more unknown limits")
	}
}
