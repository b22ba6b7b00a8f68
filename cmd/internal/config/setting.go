package config

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/security/redact"
	"github.com/skerrydb/skerry/internal/spelling"
)

// setting describes one option of a command, which is both a flag and a key of the YAML file.
type setting struct {
	// name is the flag's name. Its dotted parts are the YAML keys.
	name string
	// unit is the placeholder for the value in the help, such as DURATION.
	unit string
	// doc is the help text, without a final full stop.
	doc   string
	value flag.Value
	// fault says what was wrong with the value when the table was made. After changing a value, validate a new table.
	fault error
}

// yamlTag returns the type that the value has in YAML.
func (s setting) yamlTag() string {
	switch s.value.(type) {
	case *number:
		return "!!int"
	case *toggle:
		return "!!bool"
	}
	return "!!str"
}

// shown returns the value for display, with secrets redacted.
func (s setting) shown() string {
	return redact.Value(s.value.String())
}

// takesList reports whether a file may give the setting as a YAML list.
func (s setting) takesList() bool {
	switch s.value.(type) {
	case *list, *fileList:
		return true
	}
	return false
}

// checkPaths checks the paths in a setting that names files or folders.
func (s setting) checkPaths() error {
	if !flags.IsPath(s.unit) {
		return nil
	}
	for path := range strings.SplitSeq(s.value.String(), ",") {
		if err := flags.CheckHome(strings.TrimSpace(path)); err != nil {
			return err
		}
	}
	return nil
}

type settings []setting

func (all settings) find(name string) *setting {
	for i := range all {
		if all[i].name == name {
			return &all[i]
		}
	}
	return nil
}

// near returns a "did you mean" suggestion for an unknown name, or "".
func (all settings) near(name string) string {
	var known []string
	for _, s := range all {
		known = append(known, s.name)
	}
	known = append(known, slices.Sorted(maps.Keys(renamed))...)
	if near := spelling.Nearest(strings.ReplaceAll(name, "_", "-"), known); near != "" {
		if strings.Contains(name, "_") {
			near = strings.ReplaceAll(near, "-", "_")
		}
		return fmt.Sprintf(" (did you mean %s?)", near)
	}
	return ""
}

func (all settings) register(set *flag.FlagSet) {
	for _, s := range all {
		set.Var(s.value, s.name, fmt.Sprintf("`%s` %s", s.unit, s.doc))
	}
}

func (all settings) validate() []error {
	var faults []error
	for _, s := range all {
		if few, ok := s.value.(*word); ok {
			s.fault = few.check()
		}
		if err := cmp.Or(s.checkPaths(), s.fault); err != nil {
			faults = append(faults, fmt.Errorf("%s is %q: %w", s.name, s.shown(), err))
		}
	}
	return faults
}

// joinFaults joins errors into one error with a single-line message.
func joinFaults(faults []error) error {
	if len(faults) == 0 {
		return nil
	}
	all := faults[0]
	for _, fault := range faults[1:] {
		all = fmt.Errorf("%w; %w", all, fault)
	}
	return all
}
