package cli

import (
	"context"
	"flag"
	"io"
	"maps"
	"regexp"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/internal/shell"
)

// advising matches the commands whose standard output has advice. Others print data, which must stay as it is.
var advising = regexp.MustCompile(`^(doctor|retention|rebalance|operations|ranges|groups|upgrade|drain|decommission|replace|` +
	`compaction status|tenants (delete|isolate)|dlq (list|take-over)|check objects|rebuild|import)( |$)`)

// carried returns the values of the flags that advice may have to repeat.
func carried(set *flag.FlagSet) shell.Given {
	given := shell.Given{}
	for _, name := range shell.Carried {
		switch f := set.Lookup(name); {
		case f == nil || f.Value.String() == "" || f.Value.String() == "false":
		case flags.IsSwitch(f):
			given[name] = ""
		default:
			given[name] = f.Value.String()
		}
	}
	return given
}

// advise runs an action, and completes the commands that it prints with the flags of its own command line. The others
// are in preset, and come from defaults or the environment.
func (c *Command) advise(ctx context.Context, std Streams, set *flag.FlagSet, preset shell.Given, act Action, args []string) error {
	given := carried(set)
	maps.DeleteFunc(given, func(name, value string) bool { return value != "" && preset[name] == value })
	if format := set.Lookup("o"); advising.MatchString(c.Name) && (format == nil || format.Value.String() == "table") {
		std.Out = adviceWriter{std.Out, given}
	}
	if set.Lookup("addr") != nil {
		std.Err = adviceWriter{std.Err, given}
	}
	if err := act(ctx, std, args); err != nil {
		return adviceError{err, given}
	}
	return nil
}

type adviceWriter struct {
	to    io.Writer
	given shell.Given
}

func (w adviceWriter) Write(text []byte) (int, error) {
	_, err := io.WriteString(w.to, shell.Complete(string(text), w.given))
	return len(text), err
}

type adviceError struct {
	cause error
	given shell.Given
}

func (e adviceError) Error() string { return shell.Complete(e.cause.Error(), e.given) }
func (e adviceError) Unwrap() error { return e.cause }
