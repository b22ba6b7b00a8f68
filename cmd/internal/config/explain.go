package config

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
)

// Unused describes a setting that was given but has no effect.
type Unused struct {
	Key string `json:"key"`
	Why string `json:"why"`
}

// InForce is a setting with its effective value. Secrets are replaced by a placeholder.
type InForce struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	// From is the value's origin: FromDefault, "flag", or a line of the file with its key and variables.
	From string `json:"from"`
	// Why is set if Value differs from what its origin says, such as for an automatic size.
	Why string `json:"why,omitempty"`
}

// Source describes where the value comes from.
func (s InForce) Source() string { return strings.TrimSuffix(s.From+"; "+s.Why, "; ") }

// FromDefault is the origin of a setting that has its default value.
const FromDefault = "default"

// Explain reads a file and flags as a server command would, and fills Server.InForce. If no command is given, it assumes
// "serve", or "node" if the file has settings that only skerry node accepts. Invalid settings are returned with the error.
func Explain(command Command, file string, args []string, env func(string) (string, bool)) (Server, error) {
	if command == "" {
		command = likelyCommand(file, env)
	}
	server, from, err := load(command, file, args, env)
	// A check that tolerates unset variables must still learn of missing storage.
	if err == nil || errors.Is(err, ErrUnset) {
		err = errors.Join(err, server.RequireStorage())
	}
	if err != nil {
		return server, err
	}
	server.InForce = inForce(server, from)
	return server, nil
}

func inForce(server Server, from map[string]string) (all []InForce) {
	for _, s := range server.settings() {
		if server.whyIdle(s.name) == "" {
			all = append(all, InForce{Name: s.name, Value: s.shown(), From: from[s.name]})
		}
	}
	return all
}

func likelyCommand(file string, env func(string) (string, bool)) Command {
	node, serve := Default(CommandNode), Default(CommandServe)
	reader := newYAMLReader(node.settings(), env)
	_ = reader.file(file) // load reads the file again and reports any error
	for name := range reader.given {
		if serve.settings().find(name) == nil {
			return CommandNode
		}
	}
	return CommandServe
}

// load applies the file and then the flags to the defaults. It also returns the origin of each setting. If settings are
// invalid, it returns them with the error.
func load(command Command, file string, args []string, env func(string) (string, bool)) (Server, map[string]string, error) {
	server, defaults := Default(command), Default(command)
	reader := newYAMLReader(server.settings(), env)
	if err := reader.file(file); err != nil {
		return Server{}, nil, fmt.Errorf("read configuration: %w", err)
	}
	line := newServerFlags(&server)
	if err := line.parse(args); err != nil {
		return Server{}, nil, err
	}
	isReferred := func(name string) bool {
		return slices.Contains(reader.referred, flags.Variable(name)) || name == "config.file" && file != ""
	}
	if err := flags.RefuseUnread(line.set, env, isReferred); err != nil {
		reader.faults = append(reader.faults, fmt.Errorf("%w, or write ${VARIABLE} in the config file", err))
	}
	if err := server.Validate(); err != nil {
		reader.faults = append(reader.faults, err)
	}
	if err := joinFaults(reader.faults); err != nil {
		return server, nil, flags.Usage(err)
	}
	server.Unused = reader.unused
	from, usual := map[string]string{}, defaults.settings()
	for i, s := range server.settings() {
		from[s.name] = reader.given[s.name].describe(s.name)
		if why := server.whyIdle(s.name); why != "" && s.value.String() != usual[i].value.String() {
			server.Unused = append(server.Unused, Unused{s.name, why})
		}
	}
	line.set.Visit(func(f *flag.Flag) { from[f.Name] = "flag" })
	return server, from, nil
}

// ReadFlags sets flags from a YAML file that has the syntax of a config file. It reports every wrong line. The function unknown
// returns the error for a key that is no flag.
func ReadFlags(file string, env func(string) (string, bool), set *flag.FlagSet, unknown func(key string) error) error {
	reader := newYAMLReader(nil, env)
	reader.unknown = unknown
	set.VisitAll(func(f *flag.Flag) { reader.all = append(reader.all, setting{name: f.Name, value: f.Value}) })
	if err := reader.file(file); err != nil || len(reader.faults) == 0 {
		return err
	}
	return flags.Usage(joinFaults(reader.faults))
}

func (o origin) describe(name string) string {
	if o.line == 0 {
		return FromDefault
	}
	parts := []string{fmt.Sprintf("line %d", o.line)}
	if strings.ReplaceAll(o.key, "_", "-") != name {
		parts = append(parts, o.key)
	}
	return strings.Join(append(parts, o.variables...), ", ")
}
