package textfile

import (
	"fmt"
	"strings"
	"unicode"
)

// OddSpace names the first character of a text that looks like a space or like nothing, but is not one of ASCII's.
// Such characters come with text that was copied from a web page or a document. The result is empty if there is none.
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

// CheckPasted returns an error for the first line of a YAML text that is indented with a tab, has an odd space outside of its
// comment, or is a Markdown fence. YAML allows these in some places, so callers use it to explain a text that they have refused.
func CheckPasted(text []byte) error {
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if strings.HasPrefix(strings.TrimLeft(line, " "), "\t") {
			return fmt.Errorf("line %d is indented with a tab, which YAML does not allow: write spaces", i+1)
		}
		if strings.HasPrefix(line, "```") {
			return fmt.Errorf("line %d is the ``` around a code block in Markdown: delete the line", i+1)
		}
		if odd := OddSpace(line); odd != "" {
			return fmt.Errorf("line %d has %s, which YAML takes for a letter: delete it, or type a space in its place", i+1, odd)
		}
	}
	return nil
}
