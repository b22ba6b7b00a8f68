package main

import (
	"context"
	"flag"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
)

func versionCommand() cli.Command {
	return cli.Command{
		Name: "version", Summary: "show the version and commit of this binary",
		Setup: func(set *flag.FlagSet) cli.Action {
			c := &client.Client{Format: client.FormatFlag(set)}
			return cli.NoArgs(func(_ context.Context, std cli.Streams) error {
				return client.Show(std, c, build.Read(), output.Textf("%s\n", build.Read()), nil)
			})
		},
	}
}
