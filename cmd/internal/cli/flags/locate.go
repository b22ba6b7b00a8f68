package flags

import "flag"

// Place is what the next argument of a command line would be.
type Place struct {
	// Flag has it as its value; nil if none does.
	Flag *flag.Flag
	// Positional counts the positional arguments before it.
	Positional int
	// Ended tells that it cannot be a flag: there was --.
	Ended bool
}

// Locate reads a line that is still written, by the rules of Parse: it sets the
// flags as far as they are right, and tells what comes next.
func Locate(set *flag.FlagSet, args []string) Place {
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
		_ = set.Parse(args[:n]) // what is wrong is told when the line is run
		args = args[n:]
	}
	return place
}
