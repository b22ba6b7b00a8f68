// Package patterns guesses which tenants a key of the overrides means if it looks like a glob or a regular expression. Overrides take
// only exact names, so the defaults would delete data that such a key was meant to keep.
package patterns

import (
	"regexp"
	"slices"
	"strings"
)

// NoTenant is a name that no tenant can have. A retention plan for it reports only the periods, and reads no index shard.
const NoTenant = "|"

// keysMax bounds the work for each tenant. If there are more patterns, they are taken to mean all tenants.
const keysMax = 100

// Set holds the keys that look like patterns. The zero value has none.
type Set struct {
	// Keys is sorted, and must not be changed.
	Keys  []string
	meant []*regexp.Regexp
}

var (
	everyTenant = regexp.MustCompile("")
	// fromGlob translates a glob, a pattern of SQL, or a list of those into a regular expression.
	fromGlob = strings.NewReplacer("(?", "(?", "*", ".*", "%", ".*", "?", ".", "[!", "[^", "{", "(", "}", ")",
		", ", "|", ",", "|", ";", "|", " ", "|")
)

// Among returns those of the keys that look like patterns.
func Among(keys []string) Set {
	keys = slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !strings.ContainsAny(key, `*?%+^$[{|\/~`) })
	slices.Sort(keys)
	var p Set
	for i, key := range slices.Compact(keys) {
		p.Keys = append(p.Keys, key)
		if i == keysMax {
			p.meant = append(p.meant, everyTenant)
			break
		}
		p.meant = append(p.meant, meantBy(key))
	}
	return p
}

// meantBy matches the tenants that a key would select in any common syntax, or all tenants if it is valid in none. It guesses
// generously, because a wrong guess only keeps data longer.
func meantBy(key string) *regexp.Regexp {
	bare := strings.Trim(key, "=~/\"'“”‘’ \u00a0")
	var readings []string
	for _, reading := range []string{bare, fromGlob.Replace(bare), fromGlob.Replace(strings.Trim(bare, "[]"))} {
		if _, err := regexp.Compile(reading); err == nil {
			readings = append(readings, reading)
		}
	}
	expression := "(?i:" + strings.Join(readings, "|") + ")"
	// Anchors and delimiters belong to the syntaxes in which a pattern may match a part of a name.
	if !strings.ContainsAny(key, "^$/~") {
		expression = "^" + expression + "$"
	}
	meant, err := regexp.Compile(expression)
	if err != nil || len(readings) == 0 {
		return everyTenant
	}
	return meant
}

// For returns the first key that seems to mean a tenant, or "". A key that is the tenant's exact name does not count.
func (p Set) For(tenant string) string {
	for i, key := range p.Keys {
		if key != tenant && p.meant[i].MatchString(tenant) {
			return key
		}
	}
	return ""
}

// Equal reports whether both sets have the same keys.
func (p Set) Equal(other Set) bool { return slices.Equal(p.Keys, other.Keys) }
