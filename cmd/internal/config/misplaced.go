package config

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// misplacedDepthMax limits how deep the search for misplaced keys goes. Pyroscope nests no key this deep.
const misplacedDepthMax = 8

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
		// Never report data_dir as misplaced, because several components of Pyroscope have their own key of that name.
		place := r.rightPlace(section, key.Value, child)
		if place != "" && hyphens(key.Value) != "data-dir" {
			r.fault(key, "%s is indented below %s, where it has no effect: it belongs %s", key.Value, section, place)
			continue
		}
		r.findMisplaced(section+"."+key.Value, child)
	}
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
