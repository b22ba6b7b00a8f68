package cli

import (
	"fmt"
	"io"
	"strings"
)

// section is a part of the overview of commands.
type section struct {
	title string
	// Names of commands, or the first word of those that share a line; with More if that is a command, too.
	Lines []string
}

// More stands for the second words of a family.
const More = " ..."

// Sections order the commands by what people want to do. Each command has its
// place here.
var Sections = []section{
	{"Serve", []string{"demo", "demo" + More, "serve", "node", "router", "init", "config check", "kubernetes"}},
	{"Look at the cluster", []string{"doctor", "status", "nodes", "groups", "leaders", "ranges", "operations", "settings", "audit"}},
	{"Change the cluster", []string{
		"drain", "decommission", "replace", "leaders transfer", "groups" + More,
		"rebalance", "ranges" + More, "operations" + More, "settings set", "upgrade",
	}},
	{"Use the index", []string{"block add", "block get", "query", "labels", "tenants", "tenants delete"}},
	{"Look after what goes on by itself", []string{"compaction", "transfers", "tombstones list", "retention", "dlq", "placement show"}},
	{"Move data and bring it back", []string{"mirror", "mirror finish", "import", "backup", "backup" + More, "restore", "restore finish", "recover", "rebuild", "check"}},
	{"Measure and examine", []string{"bench", "inspect"}},
	{"This program", []string{"completion", "version"}},
}

// Families are commands that share their first word and a line; their second
// words follow.
var Families = map[string]string{
	"compaction": "what waits for compaction, and why",
	"retention":  "what retention removes",
	"rebalance":  "even out the groups",
	"check":      "see that all works and agrees",
	"backup":     "backups that there are",
	"operations": "steer the move of a range",
	"kubernetes": "what the jobs of the Helm chart run",
	"demo":       "change a running demo",
	"groups":     "change the number of groups",
	"ranges":     "change the ranges",
	"upgrade":    "complete an upgrade",
	"dlq":        "dead letters",
	"bench":      "measure",
	"inspect":    "a stopped node's store",
}

// Overview writes all commands.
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
				var words []string
				family := strings.TrimSuffix(line, More)
				for _, c := range WithPrefix(table, family) {
					words = append(words, strings.TrimPrefix(c.Name, family+" "))
				}
				summary = Families[family] + ": " + strings.Join(words, ", ")
			}
			fmt.Fprintf(&text, "  %-17s  %s\n", line, summary)
		}
	}
	text.WriteString("\n" + moreHelp)
	_, err := io.WriteString(w, text.String())
	return err
}

const moreHelp = "skerry COMMAND -help tells more. Flags take one dash or two, and may stand anywhere.\n"

// list writes a few commands, a line each.
func list(w io.Writer, table []Command) error {
	var text strings.Builder
	text.WriteString("usage: skerry COMMAND [arguments]\n\n")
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
