package flags

import (
	"flag"
	"io"
	"strings"
)

// helpWidth is the number of columns at which help is wrapped.
const helpWidth = 120

// WriteHelp lists the flags of a set. The many flags for the bucket come last, so that they do not hide the others.
func WriteHelp(w io.Writer, set *flag.FlagSet) error {
	var own, bucket strings.Builder
	set.VisitAll(func(f *flag.Flag) {
		if strings.HasPrefix(f.Name, "storage.") || strings.HasPrefix(f.Name, "objects.") {
			bucket.WriteString(Help(f))
		} else {
			own.WriteString(Help(f))
		}
	})
	_, err := io.WriteString(w, own.String()+bucket.String())
	return err
}

// Help describes a flag, with its placeholder and default. The placeholder is the back-quoted word at the start of the
// usage text. Boolean flags have none.
func Help(f *flag.Flag) string {
	const indent = "       "
	placeholder, usage := SplitUsage(f.Usage)
	words := strings.Fields(usage)
	if f.DefValue != "" && f.DefValue != "false" {
		words = append(words, "(default "+f.DefValue+")")
	}
	lines := []string{strings.TrimRight("  -"+f.Name+" "+placeholder, " "), indent}
	for _, word := range words {
		if len(lines[len(lines)-1])+1+len(word) > helpWidth {
			lines = append(lines, indent)
		}
		lines[len(lines)-1] += " " + word
	}
	return strings.Join(lines, "\n") + "\n"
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
