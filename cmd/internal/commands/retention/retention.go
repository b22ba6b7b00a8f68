// Package retention has the commands that show what retention would remove, approve it, and undo it.
package retention

import "github.com/skerrydb/skerry/cmd/internal/cli"

// Commands returns the commands of this package, in the order of the help.
func Commands() []cli.Command {
	return []cli.Command{planCommand(), approveCommand(), undoCommand(), purgeCommand()}
}
