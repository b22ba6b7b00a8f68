package overrides

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

// entriesMax bounds the keys that are looked at, for an alias repeats what it names.
const entriesMax = 4 << 20

// reader gathers what a file says.
type reader struct {
	said *Overrides
	left int // entries that may still be looked at
}

// entry is a key and its value, which is no alias.
type entry struct {
	name  string
	line  int
	value *yaml.Node
	// Line in which the key stands for a second time.
	again int
}

// entries lists the keys of a mapping, in the order of the file, and behind them
// those that it merges in (<<) and does not have itself.
func (r *reader) entries(mapping *yaml.Node) []entry {
	var entries []entry
	r.merge(mapping, map[string]int{}, map[*yaml.Node]bool{}, &entries)
	return entries
}

func (r *reader) merge(mapping *yaml.Node, at map[string]int, merged map[*yaml.Node]bool, entries *[]entry) {
	// Each once: a mapping may refer to itself.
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

// keyName returns the text of a key. YAML also takes a list for a key, which people write to give tenants the same limits.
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

// fault notes what is wrong in a line.
func (r *reader) fault(line int, text string) string {
	text = fmt.Sprintf("line %d: %s", line, text)
	if r.said.FaultCount++; len(r.said.Faults) < faultsMax {
		r.said.Faults = append(r.said.Faults, text)
	}
	return text
}

// doubt notes what is wrong in a line, and that the period of tenants is in doubt for it.
func (r *reader) doubt(line int, text string, tenants ...string) {
	text = r.fault(line, text)
	for _, tenant := range tenants {
		if r.said.Doubts[tenant] == "" {
			r.said.Doubts[tenant] = text
		}
	}
}
