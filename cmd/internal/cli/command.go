// Package cli is what a command of skerry is made of: a row of the table, its flags, its streams and its help.
package cli

import (
	"context"
	"errors"
	"flag"
	"io"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
)

// Action does a command's work. args are what flags left over.
type Action func(ctx context.Context, std Streams, args []string) error

// Command is a row of the table. It has either setup or run.
type Command struct {
	// One or two words.
	Name string
	// Positional arguments, for help.
	Args    string
	Summary string
	// More help, which ends in a new line; may be empty.
	Detail string
	// Setup declares flags and returns what to do once they are parsed.
	Setup func(set *flag.FlagSet) Action
	// Run is for a command that reads its whole command line itself; flags are those
	// that it knows.
	Run   Action
	Flags func() *flag.FlagSet
}

// Dispatch finds the command that args begin with and runs it.
func Dispatch(ctx context.Context, std Streams, table []Command, args []string) error {
	if len(args) == 0 {
		return flags.Usagef("no command given; see: skerry help")
	}
	if IsHelp(args[0]) {
		return Help(std.Out, table, args[1:])
	}
	if args[0] == "-version" || args[0] == "--version" {
		args = append([]string{"version"}, args[1:]...)
	}
	command, rest := Find(table, args)
	if err := mistyped(table, args); err != nil && (command == nil || command.Args == "") {
		return err
	}
	if command == nil {
		if under := WithPrefix(table, args[0]); len(under) > 0 {
			if len(args) > 1 && IsHelp(args[1]) {
				return list(std.Out, under)
			}
			return flags.Usagef("%s needs one of: %s; see: skerry help %s", args[0], names(under), args[0])
		}
		return flags.Usagef("unknown command %q; see: skerry help", args[0])
	}
	err := command.execute(ctx, std, rest)
	var usage *flags.UsageError
	if errors.As(err, &usage) {
		return flags.Usagef("%s: %w; see: skerry %s -help", command.Name, err, command.Name)
	}
	return err
}

func (c *Command) execute(ctx context.Context, std Streams, args []string) error {
	if c.Run != nil {
		return c.Run(ctx, std, args)
	}
	set := flags.New(c.Name)
	act := c.Setup(set)
	if err := FromEnvironment(set, std.Env); err != nil {
		return err
	}
	positional, err := flags.Parse(set, args)
	if errors.Is(err, flag.ErrHelp) {
		return c.writeHelp(std.Out, set)
	}
	if err != nil {
		return err
	}
	return act(ctx, std, positional)
}

// Find takes two words before one.
func Find(table []Command, args []string) (*Command, []string) {
	for words := min(2, len(args)); words > 0; words-- {
		name := strings.Join(args[:words], " ")
		for i := range table {
			if table[i].Name == name {
				return &table[i], args[words:]
			}
		}
	}
	return nil, args
}

// WithPrefix lists the commands whose first word it is.
func WithPrefix(table []Command, word string) []Command {
	var under []Command
	for _, c := range table {
		if strings.HasPrefix(c.Name, word+" ") {
			under = append(under, c)
		}
	}
	return under
}

// mistyped tells which command is meant by words that are near to one, but not
// it; nil if there is none.
func mistyped(table []Command, args []string) error {
	var meant []string
	for _, word := range args[:min(2, len(args))] {
		if strings.HasPrefix(word, "-") {
			break
		}
		known := NextWords(table, meant)
		if !slices.Contains(known, word) {
			if word = flags.Nearest(word, known); word == "" {
				break
			}
		}
		meant = append(meant, word)
	}
	if wrote := args[:len(meant)]; !slices.Equal(wrote, meant) {
		return flags.Usagef("unknown command %q: did you mean %s?", strings.Join(wrote, " "), strings.Join(meant, " "))
	}
	return nil
}

// NextWords lists the words that may follow the first ones of a command, each once.
func NextWords(table []Command, first []string) []string {
	var next []string
	for _, c := range table {
		words := strings.Fields(c.Name)
		if len(words) > len(first) && slices.Equal(words[:len(first)], first) && !slices.Contains(next, words[len(first)]) {
			next = append(next, words[len(first)])
		}
	}
	return next
}

func names(table []Command) string {
	var all []string
	for _, c := range table {
		all = append(all, c.Name)
	}
	return strings.Join(all, ", ")
}

// IsHelp tells whether a word asks for help.
func IsHelp(word string) bool {
	switch word {
	case "help", "-help", "--help", "-h":
		return true
	}
	return false
}

// Help writes the overview, or the help of the command that args name.
func Help(w io.Writer, table []Command, args []string) error {
	if len(args) == 0 {
		return Overview(w, table)
	}
	if err := mistyped(table, args); err != nil {
		return err
	}
	if command, _ := Find(table, args); command != nil {
		return command.execute(context.Background(), Streams{Out: w}, []string{"-help"})
	}
	if under := WithPrefix(table, args[0]); len(under) > 0 {
		return list(w, under)
	}
	return flags.Usagef("unknown command %q; see: skerry help", args[0])
}

func (c *Command) writeHelp(w io.Writer, set *flag.FlagSet) error {
	usage := strings.Join(strings.Fields("usage: skerry "+c.Name+" "+c.Args+" [flags]"), " ")
	text := usage + "\n\n" + strings.ToUpper(c.Summary[:1]) + c.Summary[1:] + ".\n"
	if c.Detail != "" {
		text += "\n" + c.Detail
	}
	if _, err := io.WriteString(w, text+"\n"); err != nil {
		return err
	}
	return flags.WriteHelp(w, set)
}

// Streams is the world as a command sees it.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
	Env      func(string) (string, bool)
	// Whether err is a terminal: only then is progress shown.
	Terminal bool
}

// PendingError is a change that was accepted and goes on.
type PendingError struct{ Text string }

func (e *PendingError) Error() string { return e.Text }

// environmentFlags are those of client commands that hold for a whole session at
// a terminal: SKERRY_ADDR is as good as -addr.
var environmentFlags = []string{"addr", "tls-ca", "tls-cert", "tls-key", "tls-server-name", "token-file"}

// FromEnvironment sets the flags of a client command, before the command line
// does.
func FromEnvironment(set *flag.FlagSet, env func(string) (string, bool)) error {
	if env == nil || set.Lookup("token-file") == nil {
		return nil
	}
	for _, name := range environmentFlags {
		variable := "SKERRY_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		if value, ok := env(variable); ok && value != "" && set.Lookup(name) != nil {
			if err := set.Set(name, value); err != nil {
				return flags.Usagef("%s is %q: %w", variable, value, err)
			}
		}
	}
	return nil
}

// Argument is the placeholder of a positional argument; empty if there is none.
func (c *Command) Argument(i int) string {
	all := strings.Fields(c.Args)
	if i < len(all) {
		return ArgumentName(all[i])
	}
	if len(all) > 0 && strings.Contains(all[len(all)-1], "...") {
		return ArgumentName(all[len(all)-1])
	}
	return ""
}

// ArgumentName takes away what tells that an argument, or a part of it, may be left out or repeated.
func ArgumentName(placeholder string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(placeholder, "["), "[")
	return strings.TrimSuffix(strings.TrimSuffix(name, "]"), "...")
}

// FlagSet is the flags that the command knows.
func (c *Command) FlagSet() *flag.FlagSet {
	if c.Flags != nil {
		return c.Flags()
	}
	set := flags.New(c.Name)
	c.Setup(set)
	return set
}
