// Package completion has the shell completion scripts, and the hidden command that computes the completions for them.
package completion

import (
	"context"
	"embed"
	"flag"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

// completionScripts holds one script for each shell. A script only calls this program and displays the result.
//
//go:embed scripts
var completionScripts embed.FS

// Command returns skerry completion.
func Command() cli.Command {
	return cli.Command{
		Name: "completion", Args: "bash|zsh|fish", Summary: "print a script that completes commands, flags and values in a shell",
		Detail: `bash 4 or later, in ~/.bashrc:        source <(skerry completion bash)
zsh, in ~/.zshrc after compinit:      source <(skerry completion zsh)
fish, in ~/.config/fish/config.fish:  skerry completion fish | source

Nodes, groups, ranges and tenants are completed from the cluster that -addr or SKERRY_ADDR
names. If it does not respond within a second, none are offered.
`,
		Setup: func(*flag.FlagSet) cli.Action {
			return func(_ context.Context, std cli.Streams, args []string) error {
				if len(args) != 1 {
					return flags.Usagef("name one shell: bash, zsh or fish")
				}
				script, err := completionScripts.ReadFile("scripts/skerry." + args[0])
				if err != nil {
					return flags.Usagef("%q is not one of bash, zsh, fish", args[0])
				}
				_, err = std.Out.Write(script)
				return err
			}
		},
	}
}

// CompleteCommand is the command that the scripts call. Help does not show it.
//
//	skerry __complete bash REPLACED LINE
//	skerry __complete zsh|fish [WORD...] UNFINISHED
//
// LINE is the command line up to the cursor, and REPLACED is the suffix of LINE that bash will replace. Zsh and fish handle quoting
// themselves. The output is a completionKind, followed by one line for each candidate. For fish, each line ends with a tab and the
// candidate's description. For zsh, it ends with a tab and the text to display.
const CompleteCommand = "__complete"

// AnswerShell implements CompleteCommand.
func AnswerShell(ctx context.Context, std cli.Streams, table []cli.Command, args []string) error {
	c := &completer{ctx: ctx, table: table, env: std.Env}
	home, _ := std.Env("HOME")
	if len(args) == 3 && args[0] == "bash" {
		words := bashWords(args[2], home)
		last := words[len(words)-1]
		var before []string
		for _, word := range words[:len(words)-1] {
			before = append(before, word.text)
		}
		if len(before) == 0 {
			return flags.Usagef("the command line to complete has no command")
		}
		answer := c.complete(before[1:], last.text)
		return writeLines(std.Out, string(answer.kind), forBash(answer.words, last, args[1]))
	}
	if len(args) < 2 {
		return flags.Usagef("%s is meant to be called only by the scripts from: skerry completion", CompleteCommand)
	}
	before, word := args[1:len(args)-1], args[len(args)-1]
	for i, one := range before {
		if path, ok := strings.CutPrefix(one, "~/"); ok && home != "" {
			before[i] = home + "/" + path
		}
	}
	if args[0] == "fish" {
		// Fish cannot remove the quotes from an unfinished word, so remove them here.
		words := bashWords(word, "")
		word = words[len(words)-1].text
	}
	answer := c.complete(before, word)
	width := 0
	for _, one := range answer.words {
		width = max(width, utf8.RuneCountInString(one.text))
	}
	var lines []string
	for _, one := range answer.words {
		about := brief(one.about)
		if args[0] == "zsh" {
			about = strings.TrimRight(fmt.Sprintf("%-*s  %s", width, one.text, about), " ")
		}
		lines = append(lines, one.text+"\t"+about)
	}
	return writeLines(std.Out, string(answer.kind), lines)
}

func writeLines(w io.Writer, first string, others []string) error {
	_, err := fmt.Fprintln(w, strings.Join(append([]string{first}, others...), "\n"))
	return err
}

// brief truncates a description so that it fits beside a candidate.
func brief(text string) string {
	const most = 60
	text = output.OneLine(text)
	if letters := []rune(text); len(letters) > most {
		text = strings.TrimRight(string(letters[:most]), " ,;:.(") + "…"
	}
	return text
}
