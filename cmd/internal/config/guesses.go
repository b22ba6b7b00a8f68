package config

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// This file finds misspelt and misplaced keys. Skerry does not know all limits, nor the keys of the sections that it
// ignores. There a guess is an error only if the key cannot be Pyroscope's, or if ignoring it could delete data.

// WhyUnknown is the reason in Unused for a key that may be a mistake, and so deserves a warning.
const WhyUnknown = "warning: unknown key; check its spelling and indentation, unless a later release of Pyroscope added it"

// misplacedDepthMax limits how deep the search for misplaced keys goes. Pyroscope nests no key this deep.
const misplacedDepthMax = 8

// unknownKey judges a key that is no setting, and none of Pyroscope's known keys. Only a limit may be new: nearly every
// release adds some, and operators copy that section into Skerry's own file. Elsewhere a misspelt key, such as
// runtime_confg, would leave a setting at a default that deletes data.
func (r *yamlReader) unknownKey(written string, key, value *yaml.Node) {
	limit, isLimit := strings.CutPrefix(hyphens(written), "limits.")
	hint := r.hint(written, key, value)
	switch {
	case !isLimit || strings.HasPrefix(limit, "skerry-") || hint != "":
		r.fault(key, "unknown key %q%s", written, hint)
	case !overrides.MayBeNew(strings.ReplaceAll(limit, "-", "_"), value):
		r.fault(key, "unknown key %q: correct or remove it; retention is set with limits.retention_period", written)
	default:
		r.ignore(written, WhyUnknown, value)
	}
}

// ignore notes a key of Pyroscope that has no effect.
func (r *yamlReader) ignore(written, why string, value *yaml.Node) {
	r.unused = append(r.unused, Unused{written, why})
	r.doubts = append(r.doubts, func() { r.findMisplaced(written, value) })
}

// findMisplaced reports settings that are indented by mistake below a section that Skerry ignores. The keys of such a section are
// not checked otherwise, so the mistake would silently leave those settings at their defaults.
func (r *yamlReader) findMisplaced(section string, node *yaml.Node) {
	if node.Kind != yaml.MappingNode || strings.Count(section, ".") > misplacedDepthMax {
		return
	}
	for i := 0; i+1 < len(node.Content) && r.keys <= keysMax; i += 2 {
		r.keys++
		key, child := node.Content[i], node.Content[i+1]
		// A key whose value is a YAML alias or has an anchor is not misplaced: it deliberately shares values with another section.
		if child.Kind == yaml.AliasNode || child.Anchor != "" {
			continue
		}
		name, place := hyphens(key.Value), r.rightPlace(section, key.Value, child)
		// Pyroscope's components have directories and buckets of their own. A node without its bucket is refused anyway.
		switch {
		case place == "" || name == "data-dir" || name == "storage":
			r.findMisplaced(section+"."+key.Value, child)
		case r.skerryOnly || r.isMistake(key.Value, child):
			r.fault(key, "%s is indented below %s, where it has no effect: it belongs %s", key.Value, section, place)
		default:
			r.unused = append(r.unused, Unused{section + "." + key.Value, WhyUnknown})
		}
	}
}

// isMistake reports whether a key that looks misplaced must be refused even in Pyroscope's file.
func (r *yamlReader) isMistake(key string, value *yaml.Node) bool {
	if key == "retention_period" {
		// A component may have a period of its own. Ignoring it is safe, unless the default would then delete data earlier.
		period, err := timearg.ParseDuration(value.Value)
		shorter := err == nil && period > 0 && period <= defaultRetention().Period
		return !shorter && r.given["retention-period"].line == 0
	}
	// Pyroscope writes nearly all keys with underscores, and has each of the sections that Skerry reads only once.
	return strings.ContainsAny(key, "-.") || within(hyphens(key), pyroscopeSections...) ||
		r.setsSomething("metastore."+hyphens(key), value)
}

// rightPlace describes where a key would be a valid setting if it were indented less. It returns "" if there is no such place.
func (r *yamlReader) rightPlace(section, key string, value *yaml.Node) string {
	parents := strings.Split(section, ".")
	for depth := len(parents) - 1; depth >= 0; depth-- {
		parent := strings.Join(parents[:depth], ".")
		if !r.setsSomething(hyphens(strings.TrimPrefix(parent+"."+key, ".")), value) {
			continue
		}
		if depth == 0 {
			return "at the top level"
		}
		return "directly below " + parent
	}
	return ""
}

// setsSomething reports whether a key is a setting, or a section that contains one.
func (r *yamlReader) setsSomething(name string, value *yaml.Node) bool {
	if value.Kind != yaml.MappingNode {
		return r.all.find(settingOf(name)) != nil
	}
	if !r.all.hasSection(name) {
		return false
	}
	for i := 0; i+1 < len(value.Content); i += 2 {
		if r.setsSomething(name+"."+hyphens(value.Content[i].Value), value.Content[i+1]) {
			return true
		}
	}
	return false
}

// hint returns what to add to the error about an unknown key: where the key belongs, or which key was probably meant.
func (r *yamlReader) hint(written string, key, value *yaml.Node) string {
	if section, nested := strings.CutSuffix(written, "."+key.Value); nested {
		if place := r.rightPlace(section, key.Value, value); place != "" {
			return " (check its indentation: " + key.Value + " belongs " + place + ")"
		}
	}
	var parents []string
	for _, s := range r.all {
		parent, _, found := strings.Cut(s.name+".", "."+hyphens(key.Value)+".")
		if found && !slices.Contains(parents, parent) {
			parents = append(parents, parent)
		}
	}
	if len(parents) == 1 {
		return " (check its indentation: " + key.Value + " belongs below " + parents[0] + ")"
	}
	return r.all.near(written)
}

func hyphens(key string) string { return strings.ReplaceAll(key, "_", "-") }
