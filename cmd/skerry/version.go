package main

import (
	"context"
	"flag"
	"fmt"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

func versionCommand() cli.Command {
	return cli.Command{
		Name: "version", Summary: "show the version and commit of this binary",
		Setup: func(*flag.FlagSet) cli.Action {
			return cli.NoArgs(func(_ context.Context, std cli.Streams) error {
				_, err := fmt.Fprintln(std.Out, build.Read())
				return err
			})
		},
	}
}
