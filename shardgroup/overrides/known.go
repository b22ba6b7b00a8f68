package overrides

import (
	_ "embed"
	"regexp"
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

// The name of a retention setting consists of retentionWord and plainWord alone, as in keep_days or max_profile_age.
// Any other word gives the key a subject of its own, as in keep_stripped_profiles.
const (
	retentionWord = `(re[nt]+[ea]n?[st]ion|retain(ed)?|expir[a-z]+|keep|hold|stored?|history|ttl|days|age|period|` +
		`lifetime|delete|purge)`
	plainWord = `(max|min|default|for|after|in|of|per|older|than|time|duration|hours|weeks|months|years|size|bytes|` +
		`enabled?|policy|data|profiles?|blocks?|segments?|tenants?|index|storage|bucket|metastore|compactor|limits?|v2)`
)

var (
	pyroscopeKey  = regexp.MustCompile(`^[a-z][a-z0-9_]{0,63}$`)
	retentionName = regexp.MustCompile(`^skerry.*(stor|size|bytes|reten)|` +
		`^(` + plainWord + `_?)*` + retentionWord + `(_?` + retentionWord + `|_?` + plainWord + `)*$`)
	// lifetimeWord makes any name suspect if its value is a long period, as in custom_retention: 1y.
	lifetimeWord = regexp.MustCompile(`reten|retain|expir|lifetime|(^|_)(ttl|keep)(_|$)`)
	// longPeriod matches hours and more, also in forms that no parser accepts, such as "3 months".
	longPeriod = regexp.MustCompile(`(?i)^([0-9.]+ *([hdwy]|mon)|for ?ever)`)
)

// MayBeNew reports whether an unknown key may come from a later Pyroscope release, and can safely be ignored. It keeps
// the invariant unknown-keys-delete-nothing: a key that names a retention period or a size limit is never ignored.
func MayBeNew(name string, value *yaml.Node) bool {
	value = resolve(value)
	// A period alone proves nothing, because many of Pyroscope's limits are periods. But none has a name of one word.
	barePeriod := !strings.Contains(name, "_") && longPeriod.MatchString(value.Value)
	misspelt := spelling.Nearest(name, []string{"retention", "retention_period", v1Retention, "skerry_max_stored_bytes"}) != ""
	// The name may go on below the key, as in storage: {retention: 90d}.
	for i := 0; value.Kind == yaml.MappingNode && i+1 < len(value.Content); i += 2 {
		if setsRetention(name+"_"+value.Content[i].Value, resolve(value.Content[i+1])) {
			return false
		}
	}
	return pyroscopeKey.MatchString(name) && !setsRetention(name, value) && !barePeriod && !misspelt
}

func setsRetention(name string, value *yaml.Node) bool {
	longLifetime := lifetimeWord.MatchString(name) && longPeriod.MatchString(value.Value)
	return longLifetime || retentionName.MatchString(name)
}
