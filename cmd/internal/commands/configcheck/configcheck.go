// Package configcheck has the command that validates a config file and shows the settings that result from it.
package configcheck

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/config"
	process "github.com/skerrydb/skerry/cmd/internal/server"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// Command returns skerry config check.
func Command() cli.Command {
	return cli.Command{
		Name: "config check", Args: "FILE [-- FLAGS]", Summary: "validate a config file, and show each effective setting and its source",
		Detail: `FILE is a Skerry or Pyroscope config file. It is read as a server would read it, with this
environment and the server's FLAGS. The files that it names are read too. Directories and
addresses are checked for this machine and this user. Nothing is started, and secrets are not
shown. The bucket is not contacted; for that, see: skerry check bucket
FILE may also be a file for skerry settings set, or overrides files with commas between them.
These are checked by themselves. For their effect on a cluster, see: skerry retention plan -help

Exit codes: 0 valid; 1 a file, a directory or an address cannot be used, peers would refuse the
certificate, or the overrides have errors; 2 a server would refuse the settings on any machine.
`,
		Setup: setUp,
	}
}

// asOverrides takes the place of the command for overrides files that are checked by themselves.
const asOverrides = "overrides"

type view struct {
	Command  config.Command   `json:"command"`
	Settings []config.InForce `json:"settings"`
	Unused   []config.Unused  `json:"unused"`
	Notes    []string         `json:"notes"`
	// Retention is nil for a router, and if the overrides cannot be read.
	Retention *retentionView `json:"retention,omitempty"`
	// unusable is true if a configured file, folder or address cannot be used on this machine, or if the overrides have errors.
	unusable bool
}

func setUp(set *flag.FlagSet) cli.Action {
	as := flags.NewChoice("auto", string(config.CommandServe), string(config.CommandNode), string(config.CommandRouter), asOverrides)
	set.Var(as, "as", "`COMMAND` read the file as this command would: serve, node or router; or overrides; "+
		"auto recognises overrides, and else means node if the file sets join, or serve")
	format := flags.NewChoice("table", "json")
	set.Var(format, "o", "`FORMAT` output: table, json")
	return func(_ context.Context, std cli.Streams, args []string) error {
		if len(args) == 0 || args[0] == "" {
			return flags.Usagef("name the file to check")
		}
		show := func(v view, err error) error {
			v.unusable = err != nil
			if format.Value == "json" {
				return errors.Join(output.WriteJSON(std.Out, v), err)
			}
			return errors.Join(v.write(std.Out), err)
		}
		var command config.Command
		if as.Value != "auto" {
			command = config.Command(as.Value)
		}
		if command == asOverrides && len(args) > 1 {
			return flags.Usagef("unexpected argument %q: write commas between several overrides files", args[1])
		}
		if command == asOverrides {
			return show(checkOverrides(args[0]))
		}
		server, err := config.Explain(command, args[0], args[1:], std.Env)
		if err != nil {
			kind, advice := otherKind(overrides.Paths(args[0])[0])
			switch alone := command == "" && len(args) == 1; {
			case alone && kind == overridesKind:
				return show(checkOverrides(args[0]))
			case alone && isEmpty(args[0]):
				return fmt.Errorf("%s; as a config file: %w", emptyNote, err)
			case alone && hasClusterSettings(args[0]):
				return checkClusterSettings(std, args[0], format.Value == "json")
			}
			return cmp.Or(advice, err)
		}
		v := view{Command: server.Command, Settings: process.InForce(server, nil), Unused: append([]config.Unused{}, server.Unused...), Notes: []string{}}
		if isEmpty(args[0]) {
			v.Notes = append(v.Notes, emptyNote)
		}
		if server.HasNode() {
			err = v.examine(server.Node)
		}
		// Show the settings even if they cannot be used on this machine, because a file is often checked on a machine other than the
		// server's.
		warnings, unusable := process.Check(server)
		if unusable != nil {
			err = errors.Join(err, fmt.Errorf("skerry %s cannot work with these settings here: %w", server.Command, unusable))
		}
		v.Notes = append(v.Notes, warnings...)
		return show(v, err)
	}
}

// examine adds notes about settings that a node would accept, but that are probably unintended.
func (v *view) examine(node config.Node) error {
	if !node.HasBucket() {
		v.Notes = append(v.Notes, "storage.backend is none, so Skerry cannot find dead letters: do not connect Pyroscope to it")
	}
	if doubt := node.RaftDoubt(); doubt != "" {
		v.Notes = append(v.Notes, doubt)
	}
	return v.examineRetention(node.Retention)
}

// write prints the explicit settings after the long list of defaults, so that they stay on the screen.
func (v view) write(w io.Writer) error {
	defaults, given, unused := output.NewGrid("SETTING", "VALUE", "FROM"), output.NewGrid("SETTING", "VALUE", "FROM"), output.NewGrid("KEY", "WHY")
	for _, s := range v.Settings {
		if s.From == config.FromDefault {
			defaults.Row(s.Name, s.Value, s.Source())
		} else {
			given.Row(s.Name, s.Value, s.Source())
		}
	}
	for _, u := range v.Unused {
		unused.Row(u.Key, u.Why)
	}
	tables := []func(io.Writer) error{
		output.Titled("Defaults", defaults), output.Titled("Without effect", unused), output.Titled("Set", given),
	}
	verdict := fmt.Sprintf("skerry %s accepts these settings", v.Command)
	if v.Command == asOverrides {
		tables, verdict = nil, "these overrides are valid"
	}
	if v.Retention != nil {
		tables = append(tables, output.Titled("Retention", v.Retention.table()))
	}
	notes := v.Notes
	if !v.unusable {
		notes = append(notes, verdict)
	}
	return output.WriteAll(w, append(tables, output.Textf("\n%s\n", strings.Join(notes, "\n")))...)
}
