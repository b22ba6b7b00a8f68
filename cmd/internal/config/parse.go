package config

import (
	"cmp"
	"errors"
	"flag"
	"io"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
)

// ErrPrinted means that the command line only asked for output (-help or -print-config), which has been written. The caller should
// exit successfully.
var ErrPrinted = errors.New("printed what was asked for")

// ParseWithOrigins reads a command's flags and the configuration file that they name, and fills Server.InForce. It returns
// ErrPrinted, a flags.UsageError for invalid settings, or the error from reading the file.
func ParseWithOrigins(command Command, args []string, env func(string) (string, bool), stdout io.Writer) (Server, error) {
	// Flags are parsed twice: first to find the configuration file, and then again to override the values from that file.
	scratch := Default(command)
	first := newServerFlags(&scratch)
	if err := first.parse(args); errors.Is(err, flag.ErrHelp) {
		return Server{}, cmp.Or(first.writeHelp(stdout), ErrPrinted)
	} else if err != nil {
		return Server{}, err
	}
	server, from, err := load(command, first.file, args, env)
	if err != nil {
		return Server{}, err
	}
	if first.print {
		return Server{}, cmp.Or(server.settings().writeYAML(stdout), ErrPrinted)
	}
	server.InForce = inForce(server, from)
	return server, nil
}

// Flags returns the flag set of a command, for callers that need to list its flags.
func Flags(command Command) *flag.FlagSet {
	server := Default(command)
	return newServerFlags(&server).set
}

type serverFlags struct {
	command Command
	set     *flag.FlagSet
	file    string
	print   bool
}

func newServerFlags(server *Server) *serverFlags {
	f := &serverFlags{command: server.Command, set: flags.New(string(server.Command))}
	f.set.StringVar(&f.file, "config.file", "", "`FILE` YAML file with settings")
	f.set.BoolVar(&f.print, "print-config", false, "print the effective settings as YAML and exit")
	server.settings().register(f.set)
	return f
}

func (f *serverFlags) parse(args []string) error {
	rest, err := flags.Parse(f.set, args)
	if err != nil {
		return err
	}
	if len(rest) > 0 {
		return flags.Usagef("unexpected argument %q", rest[0])
	}
	// Reject an empty -config.file. Otherwise an unset variable in a script would start the server with default settings.
	if flags.Given(f.set, "config.file") && f.file == "" {
		return flags.Usagef("-config.file is empty: name a file, or leave the flag out")
	}
	return nil
}
