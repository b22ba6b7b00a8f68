package overrides

import (
	_ "embed"
	"strings"
)

//go:embed limits.txt
var limitNames string

// known is the set of valid names of per-tenant limits.
var known = func() map[string]bool {
	names := map[string]bool{}
	for line := range strings.Lines(limitNames) {
		if name := strings.TrimSpace(line); name != "" && name[0] != '#' {
			names[name] = true
		}
	}
	return names
}()

// OfPyroscope reports whether Pyroscope has a limit with this name.
func OfPyroscope(name string) bool { return known[name] && !strings.HasPrefix(name, "skerry_") }
