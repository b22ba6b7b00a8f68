package statemachine

import (
	"context"
	"fmt"

	"github.com/oklog/ulid/v2"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/accepted"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/moves"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/storage/kv"
)

// Check compares a group's derived rows with what they are derived from, and
// calls report for each fault. It returns an error only if the context ends.
// What the rows are on disk is the store's own check.
func Check(ctx context.Context, tx *kv.Tx, report func(fault error)) error {
	under, _, err := moves.Load(tx)
	if err != nil {
		return err
	}
	for _, m := range under {
		if s := m.GetState(); s == raftlogv1.Move_STATE_RECEIVING || s == raftlogv1.Move_STATE_LEAVING {
			report(fmt.Errorf("operation %d moves a range to or from this group, of which only a part is here: check again once it has ended", m.GetOperationId()))
			return nil
		}
	}
	if err := index.Check(ctx, tx, report); err != nil {
		return err
	}
	waiting := map[outbox.Block]bool{}
	err = index.Waiting(ctx, tx, func(stream uint32, tenant string, id ulid.ULID) {
		waiting[outbox.Block{Stream: stream, Tenant: tenant, ID: id.String()}] = true
	})
	if err != nil {
		return err
	}
	if err := outbox.Check(ctx, tx, waiting, report); err != nil {
		return err
	}
	for _, malformed := range accepted.All(tx) {
		if malformed != nil {
			report(malformed)
		}
	}
	replaced.Check(tx, report)
	return ctx.Err()
}
