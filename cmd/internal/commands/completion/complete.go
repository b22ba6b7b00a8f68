package completion

import (
	"context"
	"flag"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/settingtable"
)

// completion is the list of candidates for the word at the cursor.
type completion struct {
	kind  completionKind
	words []candidate
}

// completionKind tells the shell script how to complete. It is the first line of the output.
type completionKind string

const (
	completeWords completionKind = "words"
	// completeBegins means that the candidates are prefixes, so the shell must not append a space.
	completeBegins  completionKind = "begins"
	completeFiles   completionKind = "files"
	completeFolders completionKind = "folders"
)

// candidate is one possible word and its description.
type candidate struct{ text, about string }

// completer computes the completions for one command line.
type completer struct {
	ctx   context.Context
	table []cli.Command
	env   func(string) (string, bool)
	// set holds the command's flags, with the values that the line has given so far.
	set *flag.FlagSet
}

// complete returns the completions of the word at the cursor, given the words that precede it.
func (c *completer) complete(before []string, word string) completion {
	help := len(before) > 0 && cli.IsHelp(before[0])
	if help {
		before = before[1:]
	}
	next := c.commands(before, word)
	command, rest := cli.Find(c.table, before)
	if help || command == nil {
		return completion{completeWords, next}
	}
	c.set = command.FlagSet()
	_ = cli.FromEnvironment(c.set, c.env) // errors are reported when the command is run
	place := flags.Locate(c.set, rest)
	if place.Flag != nil {
		return c.value(place.Flag, "", word)
	}
	if strings.HasPrefix(word, "-") && !place.Ended {
		return c.flag(word)
	}
	placeholder := command.Argument(place.Positional)
	if placeholder == "" && word == "" && len(next) == 0 && !place.Ended {
		return c.flag("-")
	}
	answer := c.named(placeholder, word)
	answer.words = append(next, answer.words...)
	if !place.Ended {
		// Drop names that start with a dash, such as some tenant names, because they would be parsed as flags.
		answer.words = slices.DeleteFunc(answer.words, func(w candidate) bool { return strings.HasPrefix(w.text, "-") })
	}
	return answer
}

// commands completes the next word of a command name.
func (c *completer) commands(first []string, word string) []candidate {
	var next []candidate
	for _, text := range cli.NextWords(c.table, first) {
		about := cli.Families[text]
		name := strings.Join(append(first[:len(first):len(first)], text), " ")
		if i := slices.IndexFunc(c.table, func(c cli.Command) bool { return c.Name == name }); i >= 0 {
			about = c.table[i].Summary
		}
		if about == "" {
			about = strings.Join(cli.NextWords(c.table, strings.Fields(name)), ", ")
		}
		next = append(next, candidate{text, about})
	}
	return beginning(next, word)
}

// flag completes a flag's name, or its value in the form -name=value.
func (c *completer) flag(word string) completion {
	name, value, given := strings.Cut(word, "=")
	if given {
		if f := c.set.Lookup(strings.TrimPrefix(strings.TrimPrefix(name, "-"), "-")); f != nil {
			return c.value(f, name+"=", value)
		}
		return completion{kind: completeWords}
	}
	dashes := "-"
	if strings.HasPrefix(word, "--") {
		dashes = "--"
	}
	var all []candidate
	c.set.VisitAll(func(f *flag.Flag) {
		_, about := flags.SplitUsage(f.Usage)
		all = append(all, candidate{dashes + f.Name, about})
	})
	return completion{completeWords, beginning(all, word)}
}

// value completes the value of a flag. The parameter "before" is the text that precedes the value in the same word, such as
// "-name=".
func (c *completer) value(f *flag.Flag, before, word string) completion {
	if f.Name == "confirm" {
		return completion{kind: completeWords} // a confirmation must be typed by hand
	}
	_, several := f.Value.(*flags.List)
	if several {
		last := strings.LastIndexByte(word, ',') + 1
		before, word = before+word[:last], word[last:]
	}
	var answer completion
	if few, ok := f.Value.(interface{ Words() []string }); ok {
		answer = completion{completeWords, beginning(plain(few.Words()), word)}
	} else if flags.IsSwitch(f) {
		answer = completion{completeWords, beginning(plain([]string{"true", "false"}), word)}
	} else {
		placeholder, _ := flags.SplitUsage(f.Usage)
		answer = c.named(cli.ArgumentName(placeholder), word)
	}
	if several {
		answer.words = slices.DeleteFunc(answer.words, func(w candidate) bool { return strings.Contains(w.text, ",") })
	}
	for i := range answer.words {
		answer.words[i].text = before + answer.words[i].text
	}
	return answer
}

// named completes a value according to its placeholder in the help, such as FILE or NODE.
func (c *completer) named(placeholder, word string) completion {
	switch placeholder {
	case "FILE":
		return completion{kind: completeFiles}
	case "DIR":
		return completion{kind: completeFolders}
	case "NAME=VALUE":
		var all []candidate
		for _, s := range settingtable.All {
			all = append(all, candidate{s.Name + "=", s.Meaning})
		}
		return completion{completeBegins, beginning(all, word)}
	}
	if strings.Contains(placeholder, "|") {
		return completion{completeWords, beginning(plain(strings.Split(placeholder, "|")), word)}
	}
	return completion{completeWords, c.inCluster(placeholder, word)}
}

func plain(texts []string) []candidate {
	all := make([]candidate, len(texts))
	for i, text := range texts {
		all[i].text = text
	}
	return all
}

func beginning(all []candidate, with string) []candidate {
	return slices.DeleteFunc(all, func(one candidate) bool { return !strings.HasPrefix(one.text, with) })
}
