package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/cmd/internal/security/redact"
	"github.com/skerrydb/skerry/internal/textfile"
)

const (
	// These limits are far above any real file. The number of keys has its own limit, because YAML aliases can expand a small file
	// enormously.
	fileBytesMax = 1 << 20
	keysMax      = 10_000
	faultsMax    = 50
)

// yamlReader applies a file to settings. Keys may be nested or dotted, with hyphens or underscores. Unknown keys, duplicate keys and
// invalid values are reported with their line numbers.
type yamlReader struct {
	all settings
	env func(string) (string, bool)
	// ofNodes holds the settings that only nodes use. A router ignores them if they appear in one of Pyroscope's sections of the file.
	ofNodes settings
	// skip reports which settings and sections to ignore.
	skip func(name string) bool
	// unknown, if set, returns the error for a key that is no setting. Pyroscope's keys are then errors too.
	unknown func(key string) error

	name   string
	keys   int
	given  map[string]origin // where the file sets each setting, by the setting's name
	unused []Unused
	faults []error
	// referred lists the environment variables that the file refers to, also in Pyroscope's own settings.
	referred []string
	// doubts judge the keys that depend on the rest of the file, once it has been read.
	doubts []func()
	// skerryOnly means that the file has a setting that Pyroscope would refuse.
	skerryOnly bool
}

// origin is the position of a setting in the file.
type origin struct {
	line int
	// key is spelt as in the file.
	key string
	// variables lists the environment variables that the value refers to, with a remark on each variable that is empty.
	variables []string
}

func newYAMLReader(all settings, env func(string) (string, bool)) *yamlReader {
	node := Default(CommandNode)
	return &yamlReader{all: all, env: env, ofNodes: node.settings(), skip: func(string) bool { return false }, given: map[string]origin{}}
}

// file reads the named file, unless the name is empty. It returns only read errors, and collects errors in the content in r.faults.
func (r *yamlReader) file(name string) error {
	r.name = name
	if name == "" {
		return nil
	}
	source, err := textfile.Read(name, fileBytesMax)
	if err != nil {
		return err
	}
	if err := r.document(source); err != nil {
		r.faults = append(r.faults, fmt.Errorf("%s: %w", name, err))
	}
	// If the file has errors and contains unusual characters from copy and paste, report those characters first. They cause
	// confusing errors about keys and lines that look correct.
	if cause := textfile.CheckPasted(source); cause != nil && len(r.faults) > 0 {
		r.faults = slices.Insert(r.faults, 0, fmt.Errorf("%s: %w", name, cause))
	}
	return nil
}

func (r *yamlReader) noteReferences(node *yaml.Node) {
	_, _ = expand(node.Value, func(name string) (string, bool) { // The setting reports an error, if Skerry reads it.
		r.referred = append(r.referred, name)
		return r.env(name)
	})
	for _, child := range node.Content {
		r.noteReferences(child)
	}
}

func (r *yamlReader) document(source []byte) error {
	if err := textfile.Check(source); err != nil {
		return err
	}
	decoder := yaml.NewDecoder(bytes.NewReader(source))
	var document, second yaml.Node
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
		return nil
	} else if err != nil && strings.Contains(err.Error(), "unknown anchor") {
		// The parser's error quotes the value, which may be a secret.
		return errors.New("a value starts with *, but no anchor (&NAME) has that name: define the anchor, or put the value in quotes")
	} else if err != nil {
		return err
	}
	r.noteReferences(&document)
	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) {
		return fmt.Errorf("line %d: the file has a second YAML document; want only one", second.Line)
	}
	r.section("", document.Content[0], map[string]bool{})
	for _, judge := range r.doubts {
		judge()
	}
	if r.keys > keysMax {
		return fmt.Errorf("the file has more than %d keys after its aliases (*NAME) are expanded: use fewer keys or aliases", keysMax)
	}
	return nil
}

func (r *yamlReader) fault(node *yaml.Node, format string, args ...any) {
	// Redact secrets in the arguments of the error message. If the space after a colon is missing in the file, a secret becomes part
	// of a key or of another value, which the message may quote.
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = redact.Value(text)
		}
	}
	if len(r.faults) < faultsMax {
		r.faults = append(r.faults, fmt.Errorf("%s: line %d: %w", r.name, node.Line, fmt.Errorf(format, args...)))
	} else if len(r.faults) == faultsMax {
		r.faults = append(r.faults, fmt.Errorf("%s has more errors", r.name))
	}
}

func resolved(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

func null(node *yaml.Node) bool { return node.Kind == yaml.ScalarNode && node.Tag == "!!null" }

// section reads a YAML map, and then the maps that it merges in with <<. It skips the keys in taken, which a map of higher precedence has set.
func (r *yamlReader) section(prefix string, node *yaml.Node, taken map[string]bool) {
	r.keys++
	if null(node) || r.keys > keysMax {
		return
	}
	if node.Kind != yaml.MappingNode {
		r.fault(node, "%s is not a map of settings", cmp.Or(prefix, "the file"))
		return
	}
	var own []string
	var merged []*yaml.Node
	for i := 0; i+1 < len(node.Content) && r.keys <= keysMax; i += 2 {
		r.keys++
		switch key, child := node.Content[i], resolved(node.Content[i+1]); {
		case key.Tag == "!!merge" && child.Kind == yaml.SequenceNode:
			merged, r.keys = append(merged, child.Content...), r.keys+len(child.Content)
		case key.Tag == "!!merge":
			merged = append(merged, child)
		case !taken[key.Value]:
			own = append(own, key.Value)
			r.entry(strings.TrimPrefix(prefix+"."+key.Value, "."), key, child)
		}
	}
	for _, key := range own {
		taken[key] = true
	}
	for _, other := range merged {
		r.section(prefix, resolved(other), taken)
	}
}

func (r *yamlReader) entry(written string, key, value *yaml.Node) {
	name := strings.ReplaceAll(written, "_", "-")
	own, shared := settingOf(name), within(name, pyroscopeSections...)
	switch {
	case r.skip(own):
	case r.all.find(own) != nil:
		r.skerryOnly = r.skerryOnly || !shared
		r.set(r.all.find(own), written, key, value)
	case r.unknown != nil:
		r.fault(key, "%w", r.unknown(redact.Value(written)))
	case r.all.hasSection(name):
		r.section(written, value, map[string]bool{})
	case shared && (r.ofNodes.find(own) != nil || r.ofNodes.hasSection(name)):
		r.ignore(written, "for nodes, not for routers", value)
	case whyRefused(name, value) != "":
		r.fault(key, "%s cannot be honoured: %s", written, whyRefused(name, value))
	case whyUnused(name) != "":
		r.ignore(written, whyUnused(name), value)
	default:
		r.unknownKey(written, key, value)
	}
}

// emptyIsUnset lists the settings for which an empty value in a file means the default, as in Pyroscope.
var emptyIsUnset = []string{"storage.backend", "storage.prefix"}

func (r *yamlReader) set(s *setting, written string, key, node *yaml.Node) {
	if null(node) && within(written, "storage", "runtime_config") {
		return // templates emit null for values that are not set
	}
	text, err := textOf(s, node)
	if err != nil {
		r.fault(key, "%s: %w", written, err)
		return
	}
	from := origin{line: key.Line, key: written}
	expanded, err := expand(text, func(name string) (string, bool) {
		value, set := r.env(name)
		if value == "" {
			name += " has no value"
		}
		from.variables = append(from.variables, "$"+name)
		return value, set
	})
	if _, conceal := s.value.(*secret); conceal && errors.Is(err, errReference) {
		err = errors.New("a reference must have the form ${NAME} or ${NAME:default}; write $${ for a literal ${")
	}
	switch before, twice := r.given[s.name]; {
	case err != nil:
		r.fault(node, "%s: %w", written, err)
	case expanded == "" && slices.Contains(emptyIsUnset, s.name):
	case twice:
		r.fault(key, "%s was already given on line %d", s.name, before.line)
	default:
		r.given[s.name] = from
		if err := s.value.Set(expanded); err != nil {
			r.fault(node, "%s is %q: %w", written, expanded, err)
		}
	}
}

// textOf returns a value as it would be written for the setting's flag.
func textOf(s *setting, node *yaml.Node) (string, error) {
	if node.Kind != yaml.SequenceNode || !s.takesList() {
		return scalarText(node)
	}
	var items []string
	for _, item := range node.Content {
		text, err := scalarText(resolved(item))
		if err != nil {
			return "", fmt.Errorf("the item on line %d: %w", item.Line, err)
		}
		items = append(items, text)
	}
	return strings.Join(items, ","), nil
}

// scalarText returns a scalar's value. In unquoted values it rejects special spaces and curly quotes, which come from copy and paste.
func scalarText(node *yaml.Node) (string, error) {
	if node.Kind != yaml.ScalarNode || null(node) {
		return "", errors.New(`want one value ("" is the empty one)`)
	}
	if node.Style != 0 {
		return node.Value, nil
	}
	if odd := textfile.OddSpace(node.Value); odd != "" {
		return "", fmt.Errorf("the value has %s: delete that character, or put the value in quotes if the character is intended", odd)
	}
	if strings.IndexAny(node.Value, "“”„‘’‚«") == 0 {
		return "", errors.New(`the value starts with a curly quote, which YAML takes for a letter: write straight quotes (")`)
	}
	return node.Value, nil
}

func (all settings) hasSection(name string) bool {
	return slices.ContainsFunc(all, func(s setting) bool { return strings.HasPrefix(s.name, name+".") })
}
