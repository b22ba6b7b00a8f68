// Package cluster has the commands that show and change nodes, groups, ranges and settings.
package cluster

import (
	"context"
	"flag"
	"io"
	"slices"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
)

// Commands returns the commands that show and change the cluster as a whole.
func Commands() []cli.Command {
	return slices.Concat([]cli.Command{
		statusCommand(),
		nodesCommand(),
		groupsCommand(),
		groupsCreateCommand(),
		groupsRemoveCommand(),
		moveTenantCommand(), isolateCommand(),
		rangesCommand(),
		rangesSplitCommand(),
		rangesMergeCommand(),
		rangesMoveCommand(),
		leadersCommand(),
		leadersTransferCommand(),
	}, rebalanceCommands(), nodeStateCommands(), []cli.Command{
		operationsCommand(),
	}, controlCommands(), []cli.Command{
		settingsCommand(),
		settingsSetCommand(),
		upgradeStatusCommand(),
		upgradeFinalizeCommand(),
		eventsCommand(),
		auditCommand(),
		checkReplicasCommand(),
	})
}

// setUpCluster sets up a command that takes no arguments and prints part of the cluster's state.
func setUpCluster(set *flag.FlagSet, write func(std cli.Streams, c *client.Client, state clusterstate.State) error, moreFormats ...string) cli.Action {
	c := client.Flags(set, moreFormats...)
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		defer c.WarnIfIncomplete(std.Err)
		state, err := clusterstate.Ask(ctx, c, conn)
		if err != nil {
			return err
		}
		return write(std, c, state)
	})
}

// showState returns the setup of a command that has no flags of its own, and prints one view of the cluster's state.
func showState[View any](
	newView func(clusterstate.State) View, write func(io.Writer, View, clusterstate.State) error, moreFormats ...string,
) func(*flag.FlagSet) cli.Action {
	return func(set *flag.FlagSet) cli.Action {
		return setUpCluster(set, func(std cli.Streams, c *client.Client, state clusterstate.State) error {
			view := newView(state)
			return client.Show(std, c, view, func(w io.Writer) error { return write(w, view, state) }, nil)
		}, moreFormats...)
	}
}

// nodeHelp is appended to the help of commands that take a NODE argument.
const nodeHelp = `NODE is a prefix of a node's id, or one of its addresses with or without the port. It must match
exactly one node.
`
