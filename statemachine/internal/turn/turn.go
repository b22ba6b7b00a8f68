// Package turn marks the places at which a read may wait, so that other reads and writes get the CPU. It schedules nothing itself.
package turn

import "context"

// Await is called by a long read every few rows. If the context has the method AwaitTurn, as that of a node's query does,
// Await may block until it is the read's turn again. It returns an error if the read must end.
func Await(ctx context.Context) error {
	if shared, ok := ctx.(interface{ AwaitTurn() error }); ok {
		return shared.AwaitTurn()
	}
	return ctx.Err()
}
