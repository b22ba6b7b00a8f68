package config

import (
	"flag"
	"fmt"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
)

// Unused is something that was set and changes nothing.
type Unused struct {
	Key string `json:"key"`
	Why string `json:"why"`
}

// InForce is a setting with its value, or what stands for a secret.
type InForce struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	// FromDefault, "flag", or a line of the file with its key and variables.
	From string `json:"from"`
}

// FromDefault is the origin of what nobody has set.
const FromDefault = "default"

// Explain reads a file and flags as a command would, and tells what is in force. If no
// command is named it is serve, or node if the file has settings that only that one knows.
func Explain(command Command, file string, args []string, env func(string) (string, bool)) (Server, []InForce, error) {
	if command == "" {
		command = likelyCommand(file, env)
	}
	server, from, err := load(command, file, args, env)
	if err != nil {
		return Server{}, nil, err
	}
	return server, inForce(server, from), nil
}

func inForce(server Server, from map[string]string) (all []InForce) {
	for _, s := range server.settings() {
		if server.whyIdle(s.name) == "" {
			all = append(all, InForce{s.name, s.shown(), from[s.name]})
		}
	}
	return all
}

func likelyCommand(file string, env func(string) (string, bool)) Command {
	node, serve := Default(CommandNode), Default(CommandServe)
	reader := newYAMLReader(node.settings(), env)
	_ = reader.file(file) // it is read again, and fails then
	for name := range reader.given {
		if serve.settings().find(name) == nil {
			return CommandNode
		}
	}
	return CommandServe
}

// load puts flags over a file over the defaults, and tells where each setting comes from.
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
	if err := server.Validate(); err != nil {
		reader.faults = append(reader.faults, err)
	}
	if err := joinFaults(reader.faults); err != nil {
		return Server{}, nil, flags.Usage(err)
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
