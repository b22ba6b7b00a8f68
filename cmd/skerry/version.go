package main

import (
	"context"
	"flag"
	"fmt"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/build"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
)

func versionCommand() cli.Command {
	return cli.Command{
		Name: "version", Summary: "show the version and commit of this binary",
		Setup: func(*flag.FlagSet) cli.Action {
			return func(_ context.Context, std cli.Streams, args []string) error {
				if len(args) > 0 {
					return flags.Usagef("unexpected argument %q", args[0])
				}
				_, err := fmt.Fprintln(std.Out, build.Read())
				return err
			}
		},
	}
}
