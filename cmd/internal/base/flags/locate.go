package flags

import "flag"

// Place describes how the next argument of an unfinished command line would be parsed.
type Place struct {
	// Flag is the flag that would take the argument as its value, or nil.
	Flag *flag.Flag
	// Positional is the number of positional arguments so far.
	Positional int
	// Ended is true after the terminator "--", so the next argument cannot be a flag.
	Ended bool
}

// Locate parses an unfinished command line by the rules of Parse, for shell completion. It applies the valid flags to the flag
// set, and reports how the next argument would be parsed.
func Locate(set *flag.FlagSet, args []string) Place {
	set.VisitAll(shareParser)
	var place Place
	for len(args) > 0 {
		arg := args[0]
		if arg == "--" {
			place.Positional += len(args) - 1
			place.Ended = true
			return place
		}
		if !isFlag(arg) {
			place.Positional++
			args = args[1:]
			continue
		}
		n := width(set, arg)
		if n > len(args) {
			place.Flag = set.Lookup(nameOf(arg))
			return place
		}
		_ = set.Parse(args[:n]) // errors are reported when the command is run
		args = args[n:]
	}
	return place
}
