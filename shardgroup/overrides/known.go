package overrides

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/internal/spelling"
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

// v1Retention is the retention key of Pyroscope's older storage. Neither Pyroscope v2 nor Skerry applies it.
const v1Retention = "compactor_blocks_retention_period"

var (
	limitName     = regexp.MustCompile(`^[a-z][a-z0-9_]{0,63}$`)
	retentionWord = regexp.MustCompile(`(?i)reten|retain|expir|stored|^skerry.*(stor|size|bytes)|(^|_)(ttl|days|keep|age|period|lifetime)(_|$)`)
	// durationText also matches durations that no parser accepts, such as "3 months". A number without a unit does not match.
	durationText = regexp.MustCompile(`(?i)(^|\W)(([0-9.]+\W*([nuµm]s|[smhdwy]|(sec|min|hour|day|week|month|year)[a-z]*))+|for ?ever)\W*$`)
)

// MayBeNewLimit reports whether an unknown key may be a limit of a later Pyroscope release, and can safely be ignored. It keeps the
// invariant unknown-keys-delete-nothing: a key that may have been meant to set a retention period or a size limit is never ignored.
func MayBeNewLimit(name string, value *yaml.Node) bool {
	return limitName.MatchString(name) && !retentionWord.MatchString(name) && !suggestsRetention(value) &&
		spelling.Nearest(name, []string{"retention", "retention_period", v1Retention, "skerry_max_stored_bytes"}) == ""
}

// suggestsRetention reports whether a value contains a duration or a word for retention. Aliases count too, because they are not followed.
func suggestsRetention(node *yaml.Node) bool {
	return node.Kind == yaml.AliasNode || durationText.MatchString(node.Value) || retentionWord.MatchString(node.Value) ||
		slices.ContainsFunc(node.Content, suggestsRetention)
}
