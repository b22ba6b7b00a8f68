package overrides

import (
	_ "embed"
	"strings"
)

//go:embed limits.txt
var limitNames string

// known are the names that a tenant's limits may have.
var known = func() map[string]bool {
	names := map[string]bool{}
	for line := range strings.Lines(limitNames) {
		if name := strings.TrimSpace(line); name != "" && name[0] != '#' {
			names[name] = true
		}
	}
	return names
}()

// OfPyroscope tells whether Pyroscope has a limit of this name.
func OfPyroscope(name string) bool { return known[name] && !strings.HasPrefix(name, "skerry_") }
