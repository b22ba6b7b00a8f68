package flags

import (
	"flag"
	"io"
	"regexp"
	"strings"
)

// helpWidth is the number of columns at which help is wrapped.
const helpWidth = 120

// nameWidth is the width of the column of names. A longer name gets a line of its own.
const nameWidth = 25

// WriteHelp lists the chosen flags of a set in two columns.
func WriteHelp(w io.Writer, set *flag.FlagSet, chosen func(name string) bool) error {
	var text strings.Builder
	set.VisitAll(func(f *flag.Flag) {
		if chosen(f.Name) {
			text.WriteString(describe(f, nameWidth))
		}
	})
	_, err := io.WriteString(w, text.String())
	return err
}

// Help describes a flag, with its placeholder and default. The placeholder is the back-quoted word at the start of the
// usage text. Boolean flags have none.
func Help(f *flag.Flag) string { return describe(f, 7) }

// statesDefault matches a description that names its flag's default.
var statesDefault = regexp.MustCompile(`(\(|; )default\b`)

func describe(f *flag.Flag, width int) string {
	indent := strings.Repeat(" ", width)
	placeholder, usage := SplitUsage(f.Usage)
	words := strings.Fields(usage)
	// A zero that stands for a computed default is no default to show.
	computed := (f.DefValue == "0" || f.DefValue == "-1") && statesDefault.MatchString(usage)
	if f.DefValue != "" && f.DefValue != "false" && !computed {
		words = append(words, "(default "+f.DefValue+")")
	}
	lines := []string{strings.TrimRight("  -"+f.Name+" "+placeholder, " "), indent}
	if len(lines[0]) < width {
		lines = []string{lines[0] + indent[len(lines[0]):]}
	}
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
