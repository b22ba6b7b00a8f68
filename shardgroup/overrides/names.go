package overrides

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// Pyroscope refuses tenant names that are longer than nameBytesMax, or that contain anything but ASCII letters, digits and
// namePunctuation.
const (
	nameBytesMax    = 150
	namePunctuation = "!-_.*'()"
)

func allowedInName(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune(namePunctuation, r)
}

// whyImpossible explains why a name is not a valid Pyroscope tenant name. It returns "" for a valid name.
func whyImpossible(name string) string {
	for _, r := range name {
		if !allowedInName(r) {
			return fmt.Sprintf("it contains %s, but names consist of ASCII letters, digits and %s", describeRune(r), namePunctuation)
		}
	}
	switch {
	case name == "":
		return "it is empty"
	case name == "." || name == "..":
		return "the names . and .. are reserved for directories"
	case len(name) > nameBytesMax:
		return fmt.Sprintf("it has more than %d characters", nameBytesMax)
	}
	return ""
}

// describeRune describes a character, using words for characters that are invisible or easily confused in an editor.
func describeRune(r rune) string {
	switch {
	case r == ' ':
		return "a space"
	case r == '\u00a0' || r == '\u202f':
		return fmt.Sprintf("a no-break space (%U)", r)
	case unicode.In(r, unicode.Pi, unicode.Pf):
		return fmt.Sprintf("a curly quote (%U)", r)
	case !unicode.IsPrint(r):
		return fmt.Sprintf("an invisible character (%U)", r)
	case r > unicode.MaxASCII:
		return fmt.Sprintf("%q (%U)", r, r)
	}
	return fmt.Sprintf("%q", r)
}

// probablyMeant returns the valid tenant names that an invalid name may stand for, sorted. The name may be a list, or one name with
// stray characters. The function guesses generously, because a wrong guess only keeps data longer.
func probablyMeant(name string) []string {
	if whyImpossible(name) == "" {
		return nil
	}
	parts := strings.FieldsFunc(strings.Map(toASCII, norm.NFKD.String(name)), func(r rune) bool { return !allowedInName(r) })
	guesses := slices.Clone(parts)
	for _, part := range parts {
		guesses = append(guesses, strings.Trim(part, namePunctuation))
	}
	if !strings.ContainsAny(name, ",;|") {
		guesses = append(guesses, strings.Join(parts, ""), strings.Join(parts, "-"), strings.Join(parts, "_"))
	}
	guesses = slices.DeleteFunc(guesses, func(guess string) bool { return whyImpossible(guess) != "" })
	if strings.ContainsAny(name, `?+^$[{|\`) {
		// The name is a pattern as a whole. A piece of it, such as a lone *, would pass for a much wider one.
		guesses = slices.DeleteFunc(guesses, func(guess string) bool { return strings.Contains(guess, "*") })
	}
	slices.Sort(guesses)
	return slices.Compact(guesses)
}

// lookalikes lists Cyrillic and Greek letters. Each resembles the letter at the same position in the variable latin.
var (
	lookalikes = []rune("аеіјорсѕухАВЕКМНОРСТХοΑΒΕΖΗΙΚΜΝΟΡΤΥΧ")
	latin      = []rune("aeijopcsyxABEKMHOPCTXoABEZHIKMNOPTYX")
)

// toASCII replaces a character with the ASCII character that it resembles, and drops accents and invisible characters.
func toASCII(r rune) rune {
	switch {
	case unicode.In(r, unicode.Mn, unicode.Cf):
		return -1
	case unicode.Is(unicode.Dash, r):
		return '-'
	}
	if i := slices.Index(lookalikes, r); i >= 0 {
		return latin[i]
	}
	return r
}

// checkName reports an invalid tenant name, and suspends retention for the tenants that were probably meant. The limits still apply to
// the name as written, because clients other than Pyroscope may use that name.
func (r *reader) checkName(e entry) {
	why := whyImpossible(e.name)
	if why == "" {
		return
	}
	text := fmt.Sprintf("no tenant of Pyroscope can be named %+.64q: %s; write each tenant as a separate YAML key", e.name, why)
	meant := probablyMeant(e.name)
	if len(meant) > 0 {
		text += fmt.Sprintf(" (probably meant: %.200s)", strings.Join(meant, ", "))
	}
	r.suspendRetention(e.line, text, meant...)
}

// disguisedLimit reports whether a key is a limit's name with extra white space that YAML does not treat as indentation.
func disguisedLimit(name string) bool { return !known[name] && known[strings.TrimSpace(name)] }

func disguisedLimitText(name string) string {
	return fmt.Sprintf("%+.64q has white space that YAML treats as part of the key, such as no-break spaces: use ordinary spaces instead", name)
}
