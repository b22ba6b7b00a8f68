// Package flags parses command lines with the standard flag package, and adds
// what that lacks: flags may stand between positional arguments, wrong usage is
// an error of its own kind, and help is laid out for reading.
//
// It never prints unless asked to and never ends the process.
package flags

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"
)

// UsageError tells that a command was called in a wrong way: the remedy is
// another command line, not another try.
type UsageError struct{ err error }

// Usagef makes a UsageError; %w wraps.
func Usagef(format string, args ...any) error {
	return &UsageError{fmt.Errorf(format, args...)}
}

// Usage turns an error, which may be nil, into a UsageError.
func Usage(err error) error {
	if err == nil {
		return nil
	}
	return &UsageError{err}
}

func (e *UsageError) Error() string { return e.err.Error() }

func (e *UsageError) Unwrap() error { return e.err }

// New makes an empty set that returns its errors instead of printing them.
func New(name string) *flag.FlagSet {
	set := flag.NewFlagSet(name, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	set.Usage = func() {}
	return set
}

// Parse sets the flags that args name, wherever they stand, and returns the
// positional arguments. One dash is as good as two; a value may begin with a
// dash; -- ends the flags; - alone is positional. The error is flag.ErrHelp, as
// is, or a UsageError.
func Parse(set *flag.FlagSet, args []string) ([]string, error) {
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
		// The set is shown one flag at a time: it stops silently at --, so after
		// a longer run nobody could tell a -- from a value that looks like one.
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
		if err := checkPath(set.Lookup(nameOf(arg))); err != nil {
			return nil, Usage(err)
		}
		args = args[n:]
	}
	return positional, nil
}

func isFlag(arg string) bool { return len(arg) > 1 && arg[0] == '-' }

// withWanted says what a flag takes, where package flag only says that a value is none.
func withWanted(f *flag.Flag, fault error) error {
	text, wrong := strings.CutSuffix(fault.Error(), ": parse error")
	getter, ok := f.Value.(flag.Getter)
	if !wrong || !ok {
		return fault
	}
	want := "a number"
	switch getter.Get().(type) {
	case time.Duration:
		want = "a duration with its unit, such as 10s or 1m30s"
	case bool:
		want = "true or false"
	case int, int64, uint, uint64:
		want = "a whole number"
	}
	return errors.New(text + ": want " + want)
}

// withNearest adds to the fault of an unknown flag which one was meant.
func withNearest(set *flag.FlagSet, arg string, fault error) error {
	var known []string
	set.VisitAll(func(f *flag.Flag) { known = append(known, f.Name) })
	if near := Nearest(nameOf(arg), known); near != "" {
		return fmt.Errorf("%w (did you mean -%s?)", fault, near)
	}
	return fault
}

// nameOf takes dashes and value from a flag.
func nameOf(arg string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
	return name
}

// width is the number of arguments a flag takes, with itself.
func width(set *flag.FlagSet, arg string) int {
	if strings.Contains(arg, "=") {
		return 1
	}
	known := set.Lookup(nameOf(arg))
	if known == nil {
		return 1
	}
	if IsSwitch(known) {
		return 1
	}
	return 2
}

// IsSwitch tells whether a flag may stand without a value.
func IsSwitch(f *flag.Flag) bool {
	boolean, ok := f.Value.(interface{ IsBoolFlag() bool })
	return ok && boolean.IsBoolFlag()
}
