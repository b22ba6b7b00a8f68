// Package flags extends the standard flag package. Flags may appear between positional arguments, usage errors have their own
// type, and help is easier to read.
//
// The package never prints on its own, and never exits the process.
package flags

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/internal/spelling"
)

// UsageError reports an invalid command line.
type UsageError = operation.UsageError

// Usagef formats a UsageError, as fmt.Errorf does.
func Usagef(format string, args ...any) error {
	return &UsageError{Err: fmt.Errorf(format, args...)}
}

// Usage wraps an error in a UsageError. It returns nil for nil.
func Usage(err error) error {
	if err == nil {
		return nil
	}
	return &UsageError{Err: err}
}

// New makes an empty set that returns its errors instead of printing them.
func New(name string) *flag.FlagSet {
	set := flag.NewFlagSet(name, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	set.Usage = func() {}
	return set
}

// Parse sets the flags in args, at any position, and returns the positional arguments. A flag may have one dash or two, and its
// value may start with a dash. "--" ends the flags, and "-" is positional. The error is either flag.ErrHelp or a UsageError.
func Parse(set *flag.FlagSet, args []string) ([]string, error) {
	return parseChecked(set, args, func(*flag.Flag) error { return nil })
}

// ParseOnce is like Parse, but refuses a second value for a flag that would forget the first. Flags about the
// connection and the output may be overridden, as wrapper scripts do.
func ParseOnce(set *flag.FlagSet, args []string) ([]string, error) {
	values := map[string]string{}
	return parseChecked(set, args, func(f *flag.Flag) error {
		_, isList := f.Value.(*List)
		if isList || f.Name == "o" || f.Name == "timeout" || slices.Contains(shell.Carried, f.Name) {
			return nil
		}
		if first, repeated := values[f.Name]; repeated && first != f.Value.String() {
			return fmt.Errorf("-%s takes one value: run the command once for each; nothing was changed", f.Name)
		}
		values[f.Name] = f.Value.String()
		return nil
	})
}

func parseChecked(set *flag.FlagSet, args []string, check func(*flag.Flag) error) ([]string, error) {
	set.VisitAll(shareParser)
	var positional []string
	for len(args) > 0 {
		arg := args[0]
		if arg == "--" {
			return append(positional, args[1:]...), nil
		}
		if !isFlag(arg) {
			positional = append(positional, arg)
			args = args[1:]
			continue
		}
		// Parse one flag at a time. FlagSet.Parse stops silently at the terminator "--". If it were given several flags, we could not tell
		// whether it had consumed "--" as the terminator or as the value of a flag.
		n := min(width(set, arg), len(args))
		if err := set.Parse(args[:n]); err != nil {
			if errors.Is(err, flag.ErrHelp) {
				return nil, err
			}
			if known := set.Lookup(nameOf(arg)); known != nil {
				return nil, Usage(withWanted(known, err))
			}
			return nil, Usage(withNearest(set, arg, err))
		}
		f := set.Lookup(nameOf(arg))
		if err := cmp.Or(checkPath(f), check(f)); err != nil {
			return nil, Usage(err)
		}
		args = args[n:]
	}
	return positional, nil
}

func isFlag(arg string) bool { return len(arg) > 1 && arg[0] == '-' }

// withWanted replaces package flag's bare "parse error" with a description of the values that the flag accepts.
func withWanted(f *flag.Flag, fault error) error {
	text, wrong := strings.CutSuffix(fault.Error(), ": parse error")
	getter, ok := f.Value.(flag.Getter)
	if !wrong || !ok {
		return fault
	}
	if _, fraction := getter.Get().(float64); fraction {
		return errors.New(text + ": want a number")
	}
	return errors.New(text + ": want a whole number")
}

// withNearest adds a "did you mean" suggestion to the error for an unknown flag.
func withNearest(set *flag.FlagSet, arg string, fault error) error {
	var known []string
	set.VisitAll(func(f *flag.Flag) { known = append(known, f.Name) })
	if near := spelling.Nearest(nameOf(arg), known); near != "" {
		return fmt.Errorf("%w (did you mean -%s?)", fault, near)
	}
	return fault
}

// nameOf returns the name of a flag argument, without dashes and value.
func nameOf(arg string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
	return name
}

// width returns the number of arguments that a flag occupies, including the flag itself.
func width(set *flag.FlagSet, arg string) int {
	known := set.Lookup(nameOf(arg))
	if strings.Contains(arg, "=") || known == nil || IsSwitch(known) {
		return 1
	}
	return 2
}

// IsSwitch reports whether a flag is boolean, and so needs no value.
func IsSwitch(f *flag.Flag) bool {
	boolean, ok := f.Value.(interface{ IsBoolFlag() bool })
	return ok && boolean.IsBoolFlag()
}

// Given reports whether a flag was set, even if to its default or to an empty value.
func Given(set *flag.FlagSet, name string) (given bool) {
	set.Visit(func(f *flag.Flag) { given = given || f.Name == name })
	return given
}
