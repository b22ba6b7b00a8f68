package config

import (
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"
)

// writeYAML writes all settings as nested YAML with comments, in a form that yamlReader can read back.
func (all settings) writeYAML(w io.Writer) error {
	root := &yaml.Node{Kind: yaml.MappingNode}
	for _, s := range all {
		section := root
		parts := strings.Split(s.name, ".")
		for _, part := range parts[:len(parts)-1] {
			section = childSection(section, part)
		}
		section.Content = append(section.Content,
			&yaml.Node{Kind: yaml.ScalarNode, Value: parts[len(parts)-1], HeadComment: s.doc},
			&yaml.Node{Kind: yaml.ScalarNode, Value: escape(s.value.String()), Tag: s.yamlTag()})
	}
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	if err := encoder.Encode(root); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return encoder.Close()
}

// childSection returns the map under a key, which it adds if missing.
func childSection(section *yaml.Node, key string) *yaml.Node {
	for i := 0; i < len(section.Content); i += 2 {
		if section.Content[i].Value == key {
			return section.Content[i+1]
		}
	}
	child := &yaml.Node{Kind: yaml.MappingNode}
	section.Content = append(section.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, child)
	return child
}
