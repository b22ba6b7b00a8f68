package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// section is a part of the overview of commands.
type section struct {
	title string
	// Lines has one entry for each line of the section. An entry is a command name, or the first word that a family of commands
	// shares. If that word is also a command by itself, the constant More is appended to the family's entry, as in "backup ...".
	Lines []string
}

// More is the suffix that stands for the subcommands of a family in the overview.
const More = " ..."

// Sections groups the commands by task. Every command must appear here exactly once.
var Sections = []section{
	{"Serve", []string{"demo", "demo" + More, "serve", "node", "router", "init", "config check", "kubernetes"}},
	{"Look at the cluster", []string{"doctor", "events", "status", "nodes", "groups", "leaders", "ranges", "operations", "settings", "audit"}},
	{"Change the cluster", []string{
		"drain", "decommission", "replace", "leaders transfer", "groups" + More,
		"rebalance", "ranges" + More, "operations" + More, "settings set", "upgrade",
	}},
	{"Use the index", []string{"block", "query", "labels", "usage", "tenants", "tenants" + More}},
	{"Manage background work", []string{"compaction", "transfers", "tombstones list", "retention", "dlq", "placement show"}},
	{"Migrate, back up and restore", []string{"estimate", "mirror", "mirror finish", "import", "backup", "backup" + More, "restore", "restore finish", "recover",
		"rebuild", "check"}},
	{"Tools", []string{"bench", "inspect", "completion", "version"}},
}

// Families maps the first word of a family of commands to its summary. The overview lists the subcommands after the summary.
var Families = map[string]string{
	"block":      "single blocks",
	"tenants":    "delete or move a tenant",
	"compaction": "inspect and control compaction",
	"retention":  "inspect and control retention",
	"rebalance":  "even out the groups",
	"check":      "run consistency checks",
	"backup":     "manage existing backups",
	"operations": "control the move of a range",
	"kubernetes": "in pods of the Helm chart",
	"demo":       "change a running demo",
	"groups":     "change the number of groups",
	"ranges":     "change the ranges",
	"upgrade":    "complete an upgrade",
	"dlq":        "dead letters",
	"bench":      "run benchmarks",
	"inspect":    "examine a stopped node's store",
}

// Overview writes the list of all commands.
func Overview(w io.Writer, table []Command) error {
	var text strings.Builder
	text.WriteString("usage: skerry COMMAND [arguments]\n")
	for _, s := range Sections {
		fmt.Fprintf(&text, "\n%s:\n", s.title)
		for _, line := range s.Lines {
			summary := ""
			if command, _ := Find(table, strings.Fields(line)); command != nil && command.Name == line {
				summary = command.Summary
			} else {
				family := strings.TrimSuffix(line, More)
				summary = Families[family] + ": " + strings.Join(NextWords(table, []string{family}), ", ")
			}
			fmt.Fprintf(&text, "  %-17s  %s\n", line, summary)
		}
	}
	text.WriteString("\n" + moreHelp)
	_, err := io.WriteString(w, text.String())
	return err
}

const moreHelp = "skerry COMMAND -help shows details. Flags take one dash or two, and may appear anywhere.\n"

// essentials lists the commands that a new user needs.
var essentials = []string{
	"demo", "estimate", "serve", "node", "init", "status", "doctor", "query", "rebalance start", "tenants move", "backup", "bench suite",
}

func introduce(w io.Writer, table []Command) error {
	chosen := slices.DeleteFunc(slices.Clone(table), func(c Command) bool { return !slices.Contains(essentials, c.Name) })
	if err := list(w, chosen); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, "To list all commands: skerry help")
	return err
}

// list writes the given commands, one on each line.
func list(w io.Writer, table []Command) error {
	var text strings.Builder
	text.WriteString("usage: skerry COMMAND [arguments]\n\n")
	if len(table) > 0 && table[0].Name == "bench suite" {
		text.WriteString(benchExamples)
	}
	width := 0
	for _, c := range table {
		width = max(width, len(c.Name))
	}
	for _, c := range table {
		fmt.Fprintf(&text, "  %-*s  %s\n", width, c.Name, c.Summary)
	}
	text.WriteString("\n" + moreHelp)
	_, err := io.WriteString(w, text.String())
	return err
}
