package main

import (
	"context"
	"errors"
	"flag"
	"regexp"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/config"
)

// TestTable checks every command: it has exactly one of Setup and Run, well-formed help, and a unique name.
func TestTable(t *testing.T) {
	seen := map[string]bool{}
	for _, c := range commands() {
		if (c.Setup == nil) == (c.Run == nil) {
			t.Errorf("%s: want either setup or run", c.Name)
		}
		if c.Summary == "" || strings.HasSuffix(c.Summary, ".") || strings.ToLower(c.Summary[:1]) != c.Summary[:1] {
			t.Errorf("%s: summary %q: want lower case, no full stop", c.Name, c.Summary)
		}
		if c.Detail != "" && !strings.HasSuffix(c.Detail, "\n") {
			t.Errorf("%s: detail does not end its line", c.Name)
		}
		if words := len(strings.Fields(c.Name)); words < 1 || words > 2 || seen[c.Name] {
			t.Errorf("%q: want one or two words, once", c.Name)
		}
		seen[c.Name] = true
		var out, problems strings.Builder
		code := run(t.Context(), cli.Streams{Out: &out, Err: &problems, Env: noEnv}, append(strings.Fields(c.Name), "-help"))
		if code != exitOK || problems.Len() > 0 || !strings.HasPrefix(out.String(), "usage: skerry "+c.Name) {
			t.Errorf("%s -help: code %d, %q, %q", c.Name, code, out.String(), problems.String())
		}
	}
}

func noEnv(string) (string, bool) { return "", false }

// A command that parses its own flags receives the rest of the line unchanged.
func TestCommandThatRunsItself(t *testing.T) {
	var got []string
	result := error(nil)
	table := []cli.Command{{Name: "serve", Summary: "x", Run: func(_ context.Context, _ cli.Streams, args []string) error {
		got = args
		return result
	}}}
	if err := cli.Dispatch(t.Context(), cli.Streams{}, table, []string{"serve", "-help", "--", "x"}); err != nil || strings.Join(got, " ") != "-help -- x" {
		t.Errorf("got %v, %v", got, err)
	}
	for _, result = range []error{config.ErrPrinted, errors.New("cannot listen")} {
		if err := cli.Dispatch(t.Context(), cli.Streams{}, table, []string{"serve"}); !errors.Is(err, result) {
			t.Errorf("got %v, want %v", err, result)
		}
	}
	var out strings.Builder
	if err := cli.Help(&out, table, []string{"serve"}); err == nil || strings.Join(got, " ") != "-help" {
		t.Errorf("help passed %v, %v", got, err)
	}
}

// TestSections checks that the overview lists each command once, and fits on two screens.
func TestSections(t *testing.T) {
	times := map[string]int{}
	for _, s := range cli.Sections {
		for _, line := range s.Lines {
			family := strings.TrimSuffix(line, cli.More)
			under := cli.WithPrefix(commands(), family)
			if command, _ := cli.Find(commands(), strings.Fields(line)); command != nil && command.Name == line {
				times[line]++
			} else if len(under) == 0 || cli.Families[family] == "" {
				t.Errorf("%s is neither a command nor a family of some: see sections and families", line)
			} else {
				for _, c := range under {
					times[c.Name]++
				}
			}
		}
	}
	for _, c := range commands() {
		if times[c.Name] != 1 {
			t.Errorf("%s is in the overview %d times: give it one place in sections", c.Name, times[c.Name])
		}
	}
	var text strings.Builder
	if err := cli.Overview(&text, commands()); err != nil {
		t.Fatal(err)
	}
	if lines := strings.Count(text.String(), "\n"); lines > 72 {
		t.Errorf("the overview has %d lines: let more commands share one", lines)
	}
}

// Each command's help fits a screen, has an example that parses, and leads to every flag.
func TestHelpIsShortAndComplete(t *testing.T) {
	checker := &commandChecker{table: commands()}
	for _, c := range commands() {
		help, _ := allOutput(t.Context(), append(strings.Fields(c.Name), "-help")...)
		if lines := strings.Count(help, "\n"); lines > 50 {
			t.Errorf("%s: the help has %d lines", c.Name, lines)
		}
		_, example, _ := strings.Cut(help, "\nExample:\n  skerry ")
		example, _, _ = strings.Cut(example, "\n")
		needsMore := c.Required != "" || (c.Args != "" && c.Args[0] != '[')
		if !strings.HasPrefix(example, c.Name) || (needsMore && example == c.Name) {
			t.Errorf("%s: the example is %q", c.Name, example)
		} else if err := checker.check(example, true); err != nil {
			t.Errorf("%s: %v", example, err)
		}
		for _, pointer := range regexp.MustCompile(`(?m): skerry (help .*)$`).FindAllStringSubmatch(help, -1) {
			more, _ := allOutput(t.Context(), strings.Fields(pointer[1])...)
			help += "\n" + more
		}
		c.FlagSet().VisitAll(func(f *flag.Flag) {
			if described := flags.Help(f); len(regexp.MustCompile(`[(;]\s*default\b`).FindAllString(described, -1)) > 1 {
				t.Errorf("%s: the help states two defaults:\n%s", c.Name, described)
			}
			if !strings.Contains(help, "\n  -"+f.Name) {
				t.Errorf("%s: the help does not lead to -%s", c.Name, f.Name)
			}
		})
	}
}
