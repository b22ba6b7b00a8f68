package config

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
)

var update = flag.Bool("update", false, "write the rows of docs/settings.md instead of comparing them")

const pagePath = "../../../docs/settings.md"

// pageRow matches a setting's row in the settings page, wherever on the page it is.
var pageRow = regexp.MustCompile("^\\| `-([a-z0-9.-]+)` ")

// pageRows returns the expected row of each setting by name, and the names in table order.
func pageRows() (names []string, rows map[string]string) {
	type told struct {
		commands             []string
		defaults, docs, unit []string
	}
	all := map[string]*told{}
	for _, command := range []Command{CommandServe, CommandNode, CommandRouter} {
		server := Default(command)
		for _, s := range server.settings() {
			one := all[s.name]
			if one == nil {
				one = &told{}
				all[s.name], names = one, append(names, s.name)
			}
			one.commands = append(one.commands, string(command))
			one.defaults = append(one.defaults, quoted(s.value.String()))
			one.docs = append(one.docs, strings.ReplaceAll(s.doc, "|", "\\|"))
			one.unit = append(one.unit, s.unit)
		}
	}
	rows = map[string]string{}
	for name, one := range all {
		rows[name] = fmt.Sprintf("| `-%s` %s%s | %s | %s |", name, one.unit[0], commandsNote(one.commands),
			byCommand(one.commands, one.defaults), byCommand(one.commands, one.docs))
	}
	return names, rows
}

// commandsNote says which commands have a setting. It is empty for serve and node, which have most settings.
func commandsNote(commands []string) string {
	switch list := strings.Join(commands, ", "); list {
	case "serve, node":
		return ""
	case "serve, node, router":
		return " (also router)"
	default:
		return " (only " + list + ")"
	}
}

func quoted(value string) string {
	if value == "" {
		return "none"
	}
	return "`" + value + "`"
}

// byCommand returns the common text if all commands have the same, and otherwise lists each command's text.
func byCommand(commands, texts []string) string {
	if len(slices.Compact(slices.Clone(texts))) == 1 {
		return texts[0]
	}
	var each []string
	for i, text := range texts {
		if slices.Index(texts, text) < i {
			continue
		}
		var saying []string
		for j, other := range texts {
			if other == text {
				saying = append(saying, commands[j])
			}
		}
		each = append(each, strings.Join(saying, ", ")+": "+text)
	}
	return strings.Join(each, "<br>")
}

// corrected returns the page with up-to-date rows, and the problems that must be fixed by hand.
func corrected(page string, names []string, rows map[string]string) (string, []string) {
	var faults []string
	seen := map[string]bool{}
	lines := strings.Split(page, "\n")
	for i, line := range lines {
		match := pageRow.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		name := match[1]
		switch {
		case rows[name] == "":
			faults = append(faults, fmt.Sprintf("line %d: there is no setting %s: remove the line", i+1, name))
		case seen[name]:
			faults = append(faults, fmt.Sprintf("line %d: %s is there twice: remove one", i+1, name))
		default:
			lines[i] = rows[name]
		}
		seen[name] = true
	}
	for _, name := range names {
		if !seen[name] {
			faults = append(faults, fmt.Sprintf("%s is missing: write the line \"| `-%s` |\" into the table of its topic, then run this test with -update", name, name))
		}
	}
	return strings.Join(lines, "\n"), faults
}

// The settings page matches the tables of settings in the code.
func TestSettingsPage(t *testing.T) {
	content, err := os.ReadFile(pagePath)
	if err != nil {
		t.Fatal(err)
	}
	names, rows := pageRows()
	want, faults := corrected(string(content), names, rows)
	for _, fault := range faults {
		t.Error("docs/settings.md: " + fault)
	}
	if want == string(content) {
		return
	}
	if *update {
		if err := os.WriteFile(pagePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Error("docs/settings.md is out of date: run go test ./cmd/internal/config -run TestSettingsPage -update")
}

func TestSettingsPageIsCorrected(t *testing.T) {
	rows := map[string]string{"a.b": "| `-a.b` | new |", "c": "| `-c` | same |", "d": "| `-d` |"}
	page, faults := corrected("# Page\n| `-a.b` | old |\n| `-c` | same |\n| `-c` | again |\n| `-gone` |\ntext `-d` |\n", []string{"a.b", "c", "d"}, rows)
	if want := "# Page\n| `-a.b` | new |\n| `-c` | same |\n| `-c` | again |\n| `-gone` |\ntext `-d` |\n"; page != want {
		t.Errorf("got %q, want %q", page, want)
	}
	for i, want := range []string{"line 4: c is there twice", "line 5: there is no setting gone", "d is missing"} {
		if i >= len(faults) || !strings.HasPrefix(faults[i], want) {
			t.Fatalf("got %q, want %q", faults, want)
		}
	}
}

func TestHelpIsGroupedLikeThePage(t *testing.T) {
	page, err := os.ReadFile(pagePath)
	if err != nil {
		t.Fatal(err)
	}
	heading := ""
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "##") {
			heading = strings.Trim(line, "# \n")
		} else if row := pageRow.FindStringSubmatch(line); row != nil && headingOf(row[1]) != heading {
			t.Errorf("-%s stands under %q in the help, and under %q on the page", row[1], headingOf(row[1]), heading)
		}
	}
	for command, example := range examples {
		var text strings.Builder
		f := newServerFlags(new(Default(command)))
		if err := errors.Join(f.writeHelp(&text), f.parse(strings.Fields(example)[2:])); err != nil {
			t.Error(err)
		}
		f.set.VisitAll(func(known *flag.Flag) {
			if strings.Count(text.String(), flags.Help(known)) != 1 {
				t.Errorf("%s does not show -%s once", command, known.Name)
			}
		})
		if wide := regexp.MustCompile(`.{121}`).FindString(text.String()); wide != "" {
			t.Errorf("a line is too wide: %s", wide)
		}
	}
}
