package reads

import (
	"cmp"
	"context"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/statemachine"
)

// These are the default and the maximum number of rows in a list for an operator.
const (
	defaultListed = 100
	maxListed     = 10_000
)

// ListLimit returns the maximum number of rows in a list for an operator. A request for 0 rows selects the default.
func ListLimit(asked uint32) int {
	return int(min(cmp.Or(asked, defaultListed), maxListed))
}

// ForOperator runs an operator's query on a data group, within the limits of reads. Its errors are status errors.
func (r *Reads) ForOperator(ctx context.Context, groupID uint64, query func(context.Context) statemachine.Query) (any, error) {
	if _, err := r.options.Groups.Data(groupID); err != nil {
		return nil, fault.ToStatus(err, groupID)
	}
	what := reading{group: groupID, who: readKind{kind: operations}}
	answer, err := r.read(ctx, what, func(ctx context.Context, _ growth) statemachine.Query { return query(ctx) })
	return answer, fault.ToStatus(err, groupID)
}

// Inspect is like ForOperator, but instead of a query it runs the given function on the group's current state.
func (r *Reads) Inspect(ctx context.Context, groupID uint64, fn func(context.Context, statemachine.View) error) error {
	_, err := r.ForOperator(ctx, groupID, func(ctx context.Context) statemachine.Query {
		return statemachine.Inspect{Fn: func(v statemachine.View) error {
			if err := turns.Await(ctx); err != nil {
				return err
			}
			return fn(ctx, v)
		}}
	})
	return err
}
