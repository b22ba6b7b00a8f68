package textfile

import (
	"fmt"
	"strings"
	"unicode"
)

// OddSpace describes the first non-ASCII space or invisible character in a text, or returns "" if there is none. Such characters often
// come from copying text out of a web page or a document.
func OddSpace(text string) string {
	for _, r := range text {
		switch {
		case r == '\u00a0', r == '\u202f':
			return fmt.Sprintf("a no-break space (%U)", r)
		case r > unicode.MaxASCII && unicode.IsSpace(r):
			return fmt.Sprintf("a special space (%U)", r)
		case r == '\u200b', r == '\u2060', r == '\ufeff', r == '\u200e', r == '\u200f', r == '\u00ad':
			return fmt.Sprintf("an invisible character (%U)", r)
		}
	}
	return ""
}

// CheckPasted looks for copy-and-paste mistakes in YAML: tab indentation, a non-ASCII space outside a comment, or a Markdown fence.
// YAML allows these in some places, so callers use it only to explain a text that they have already rejected.
func CheckPasted(text []byte) error {
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if strings.HasPrefix(strings.TrimLeft(line, " "), "\t") {
			return fmt.Errorf("line %d is indented with a tab, which YAML does not allow: indent with spaces", i+1)
		}
		if strings.HasPrefix(line, "```") {
			return fmt.Errorf("line %d is a Markdown code fence (```): delete the line", i+1)
		}
		if odd := OddSpace(line); odd != "" {
			return fmt.Errorf("line %d has %s, which YAML does not treat as whitespace: delete it, or type a space in its place", i+1, odd)
		}
	}
	return nil
}
