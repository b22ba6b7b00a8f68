package flags

import (
	"flag"
	"fmt"
	"io"
	"strings"
)

// WriteHelp lists the flags of a set, each with its placeholder, description and default. The placeholder is the back-quoted word
// at the start of the usage text. Boolean flags have none.
func WriteHelp(w io.Writer, set *flag.FlagSet) error {
	var text strings.Builder
	set.VisitAll(func(f *flag.Flag) {
		placeholder, usage := SplitUsage(f.Usage)
		fmt.Fprintf(&text, "  -%s", f.Name)
		if placeholder != "" {
			fmt.Fprintf(&text, " %s", placeholder)
		}
		fmt.Fprintf(&text, "\n        %s", usage)
		if f.DefValue != "" && f.DefValue != "false" {
			fmt.Fprintf(&text, " (default %s)", f.DefValue)
		}
		text.WriteByte('\n')
	})
	_, err := io.WriteString(w, text.String())
	return err
}

// SplitUsage splits a flag's usage text into the optional placeholder and the description.
func SplitUsage(text string) (placeholder, usage string) {
	if rest, quoted := strings.CutPrefix(text, "`"); quoted {
		if placeholder, usage, closed := strings.Cut(rest, "` "); closed {
			return placeholder, usage
		}
	}
	return "", text
}
