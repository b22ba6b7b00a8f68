// Package cli is the framework of skerry's commands: the command table, dispatch, standard streams and help.
package cli

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/internal/spelling"
)

// Action does a command's work. args holds the positional arguments.
type Action func(ctx context.Context, std Streams, args []string) error

// NoArgs returns the action of a command that takes no positional arguments.
func NoArgs(do func(context.Context, Streams) error) Action {
	return func(ctx context.Context, std Streams, args []string) error {
		if len(args) > 0 {
			return flags.Usagef("unexpected argument %q", args[0])
		}
		return do(ctx, std)
	}
}

// Command is an entry of the command table. Exactly one of Setup and Run is set.
type Command struct {
	// Name has one or two words.
	Name string
	// Args describes the positional arguments in the help.
	Args    string
	Summary string
	// Detail is optional further help. It ends with a newline. -help shows only its first paragraph.
	Detail string
	// Setup declares the flags, and returns the action to run once they are parsed.
	Setup func(set *flag.FlagSet) Action
	// Run is set for a command that parses its own command line. For such a command, the function Flags returns the flags that it
	// accepts.
	Run   Action
	Flags func() *flag.FlagSet

	// Advises is set if the standard output can name commands to run next. These get the flags that they need. The
	// output of other commands is data, which must stay as it is.
	Advises bool
	// OwnAdvice is set if the command completes all commands that it prints by itself.
	OwnAdvice bool
	// Required lists the flags without which the command cannot run, for advice that names it; see shell.Needs.
	Required string
	// Repeats lists the flags that carry over from this command to advice that names it again. So the command that acts on
	// a report covers the same objects as the report.
	Repeats []string
	// Offline is the flag, if any, with which the command needs no router although it accepts -addr.
	Offline string
}

// NeedsBucket is the value of Command.Required for a command that reads the bucket itself.
const NeedsBucket = "-config.file FILE"

// Dispatch finds the command that args begin with and runs it.
func Dispatch(ctx context.Context, std Streams, table []Command, args []string) error {
	if len(args) == 0 {
		return cmp.Or(introduce(std.Err, table), flags.Usagef("no command given; see: skerry help"))
	}
	if len(args) == 1 && IsHelp(args[0]) && args[0] != "help" {
		return introduce(std.Out, table)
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
			names := strings.Join(NextWords(table, args[:1]), ", "+args[0]+" ")
			return flags.Usagef("%[1]s needs one of: %[1]s %[2]s; see: skerry help %[1]s", args[0], names)
		}
		return flags.Usagef("unknown command %q; see: skerry help", args[0])
	}
	if std.Catalog == nil {
		std.Catalog = Catalog(table)
	}
	err := command.execute(ctx, std, rest)
	if _, ok := errors.AsType[*flags.UsageError](err); ok {
		return flags.Usagef("%s: %w; see: skerry %s -help", command.Name, err, command.Name)
	}
	return err
}

// removing matches the commands that delete or remove something. So do all commands with the flag -confirm.
var removing = regexp.MustCompile(`delete|remove|purge|cancel|approve|decommission|replace|shrink|^backup$`)

func (c *Command) execute(ctx context.Context, std Streams, args []string) error {
	if c.Run != nil {
		return c.Run(ctx, std, args)
	}
	set := flags.New(c.Name)
	act := c.Setup(set)
	if err := FromEnvironment(set, std.Env); err != nil {
		return err
	}
	preset, parse := carried(set), flags.Parse
	if removing.MatchString(c.Name) || set.Lookup("confirm") != nil {
		parse = flags.ParseOnce
	}
	positional, err := parse(set, args)
	if errors.Is(err, flag.ErrHelp) {
		return c.writeHelp(std, set)
	}
	if err := cmp.Or(err, flags.RefuseUnread(set, std.Env, hasReader)); err != nil {
		return err
	}
	// The recovery of a whole cluster calls the nodes directly, and reports its own steps.
	if set.Lookup("reason") != nil && !flags.Given(set, "from") {
		act = accountFor(act)
	}
	return c.advise(ctx, std, set, preset, act, positional)
}

// Find returns the command that args start with, and the remaining arguments. It prefers a two-word name to a one-word name.
func Find(table []Command, args []string) (*Command, []string) {
	for words := min(2, len(args)); words > 0; words-- {
		name := strings.Join(args[:words], " ")
		if i := slices.IndexFunc(table, func(c Command) bool { return c.Name == name }); i >= 0 {
			return &table[i], args[words:]
		}
	}
	return nil, args
}

// WithPrefix returns the two-word commands that start with the given word.
func WithPrefix(table []Command, word string) []Command {
	return slices.DeleteFunc(slices.Clone(table), func(c Command) bool { return !strings.HasPrefix(c.Name, word+" ") })
}

// mistyped returns a "did you mean" error if args look like a misspelled command, and nil otherwise.
func mistyped(table []Command, args []string) error {
	var meant []string
	for _, word := range args[:min(2, len(args))] {
		if strings.HasPrefix(word, "-") {
			break
		}
		known := NextWords(table, meant)
		if !slices.Contains(known, word) {
			word = spelling.Nearest(word, known)
			if word == "" {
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

// NextWords returns the distinct words that can follow the given first words of a command name.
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

// Streams holds a command's standard streams and environment.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
	Env      func(string) (string, bool)
	// Terminal is true if Err is a terminal. Live progress is shown only on a terminal.
	Terminal bool
	// FullHelp is set by skerry help COMMAND, which shows more than fits a screen.
	FullHelp bool
	// Catalog completes the commands in messages. The outermost Dispatch sets it, because that has the whole table.
	Catalog shell.Catalog
}

// PendingError reports a change that the cluster has accepted but not yet completed.
type PendingError = operation.PendingError

// environmentFlags are the client flags that can also be set in the environment. For example, SKERRY_ADDR sets -addr.
var environmentFlags = []string{"addr", "tls-ca", "tls-cert", "tls-key", "tls-server-name", "token-file"}

// hasReader reports whether something may read the variable that spells a flag. Commands often run in the environment
// of a server, whose config file may refer to the variable of any of its settings.
func hasReader(name string) bool {
	isSetting := func(server config.Command) bool { return config.Flags(server).Lookup(name) != nil }
	return slices.Contains(environmentFlags, name) || isSetting(config.CommandNode) || isSetting(config.CommandServe)
}

// FromEnvironment sets the flags of a client command from the environment. It must run before the command line is parsed, so that
// the command line takes precedence.
func FromEnvironment(set *flag.FlagSet, env func(string) (string, bool)) error {
	if env == nil || set.Lookup("token-file") == nil {
		return nil
	}
	for _, name := range environmentFlags {
		variable := flags.Variable(name)
		if value, ok := env(variable); ok && value != "" && set.Lookup(name) != nil {
			if err := set.Set(name, value); err != nil {
				return flags.Usagef("%s is %q: %w", variable, value, err)
			}
		}
	}
	return nil
}

// Argument returns the placeholder of the i-th positional argument, or "" if there is none.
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

// ArgumentName strips the brackets and dots that mark a placeholder as optional or repeatable.
func ArgumentName(placeholder string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(placeholder, "["), "[")
	return strings.TrimSuffix(strings.TrimSuffix(name, "]"), "...")
}

// FlagSet returns the flags that the command accepts.
func (c *Command) FlagSet() *flag.FlagSet {
	if c.Flags != nil {
		return c.Flags()
	}
	set := flags.New(c.Name)
	c.Setup(set)
	return set
}
