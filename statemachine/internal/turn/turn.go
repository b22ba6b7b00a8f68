// Package turn lets a long read pause, so that other reads and writes get the CPU. The read's context decides on the pauses.
package turn

import "context"

// Key is the key of a read's Scheduler among the values of its context.
type Key struct{}

// Scheduler decides when a read may go on.
type Scheduler interface{ AwaitTurn() error }

// Await is called by a long read every few rows. If the context has a Scheduler, as the contexts of a node's queries do,
// Await may block until the read is scheduled again. It returns an error if the read must end.
func Await(ctx context.Context) error {
	if shared, ok := ctx.Value(Key{}).(Scheduler); ok {
		return shared.AwaitTurn()
	}
	return ctx.Err()
}

// Counter counts the rows of a read.
type Counter int

// Step returns a row's error if there is one. Otherwise it calls Await once in the given number of rows.
func (c *Counter) Step(ctx context.Context, every Counter, err error) error {
	*c++
	if err == nil && *c%every == 0 {
		return Await(ctx)
	}
	return err
}
