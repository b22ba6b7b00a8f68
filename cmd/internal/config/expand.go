package config

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// expand replaces ${NAME}, ${NAME:default}, ${NAME:-default}, ${NAME:=default} and ${NAME:?message} with values from env. A default
// may contain further references. $${ is a literal ${, and any other dollar sign is literal. Inserted values are not expanded again.
// They cannot change the YAML structure, because expansion happens after parsing.
func expand(text string, env func(string) (string, bool)) (string, error) {
	var out strings.Builder
	for {
		at := strings.IndexByte(text, '$')
		if at < 0 {
			out.WriteString(text)
			return out.String(), nil
		}
		out.WriteString(text[:at])
		text = text[at:]
		switch {
		case strings.HasPrefix(text, "$${"):
			out.WriteString("${")
			text = text[3:]
		case strings.HasPrefix(text, "${"):
			reference, rest, closed := cutReference(text[2:])
			if !closed {
				return "", errors.New("${ has no closing }; write $${ for a literal ${")
			}
			inserted, err := lookUp(reference, env)
			if err != nil {
				return "", err
			}
			out.WriteString(inserted)
			text = rest
		default:
			out.WriteByte('$')
			text = text[1:]
		}
	}
}

// cutReference splits a text at the } that closes its first reference, skipping references nested in a default.
func cutReference(text string) (reference, rest string, closed bool) {
	depth := 0
	for i := range len(text) {
		switch {
		case strings.HasPrefix(text[i:], "${"):
			depth++
		case text[i] == '}' && depth == 0:
			return text[:i], text[i+1:], true
		case text[i] == '}':
			depth--
		}
	}
	return "", "", false
}

// errReference marks an error whose text quotes a malformed ${...} reference. The quoted text may be part of a secret.
var errReference = errors.New("write ${NAME} or ${NAME:-default}")

func lookUp(reference string, env func(string) (string, bool)) (string, error) {
	name, fallback, hasFallback := strings.Cut(reference, ":")
	if !validName.MatchString(name) {
		return "", fmt.Errorf("${%s}: %q is not a valid name for an environment variable: %w", reference, name, errReference)
	}
	operator := ""
	if strings.IndexAny(fallback, "-=?+") == 0 {
		operator, fallback = fallback[:1], fallback[1:]
	}
	if operator == "+" {
		return "", fmt.Errorf("${%s}: the form with :+ is not supported: %w", reference, errReference)
	}
	// As in a shell and in Pyroscope, the forms with an operator (such as :-) treat an empty variable as unset.
	if set, ok := env(name); ok && (set != "" || operator == "") {
		return set, nil
	}
	if operator == "?" {
		return "", fmt.Errorf("environment variable %s %w, or empty: %s", name, ErrUnset, cmp.Or(fallback, "set it"))
	}
	if !hasFallback {
		return "", fmt.Errorf("environment variable %s %w; set it or write ${%s:default}", name, ErrUnset, name)
	}
	return expand(fallback, env)
}

var validName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// escape is the inverse of expand.
func escape(text string) string { return strings.ReplaceAll(text, "${", "$${") }

// ErrUnset is wrapped by the error about an environment variable that a file needs.
var ErrUnset = errors.New("is not set")
