package statemachine

import (
	"errors"
	"math"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/tombstones"
)

// purgeRetained ends the extra delay of the tombstones that retention has made for a tenant. Each then waits like any
// other tombstone, counted from the removal, so running queries keep their objects.
func purgeRetained(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	request := &raftlogv1.DeleteTenant{}
	if err := request.UnmarshalVT(command.GetPayload()); err != nil || request.GetTenant() == "" {
		return results.Invalid(errors.Join(err, errors.New("a purge needs a tenant"))), nil
	}
	tables, err := u.openCompaction()
	if err != nil {
		return nil, err
	}
	delayed, outcome, err := retained(tombstones.NewView(u.tx), request.GetTenant(), u.header.logTime, undoneMax)
	if err != nil {
		return nil, err
	}
	for _, t := range delayed {
		if err := u.decides(t.GetTenant(), t.GetShard()); err != nil {
			return results.Conflict("%s: try again", err), nil
		}
	}
	for _, t := range delayed {
		t.Since -= int64(RetentionKept)
		if err := tables.tombstones.Add(t); err != nil {
			return nil, err
		}
	}
	return succeeded(outcome)
}

// Retained is a dry run of a purge.
func (v View) Retained(tenant string) (*raftlogv1.RetentionUndone, error) {
	_, outcome, err := retained(v.Tombstones, tenant, v.LogTime, math.MaxInt)
	return outcome, err
}

// retained returns a tenant's tombstones that are still delayed, and counts them as an undo would.
func retained(held tombstones.View, tenant string, logTime int64, most int) ([]*raftlogv1.Tombstone, *raftlogv1.RetentionUndone, error) {
	var delayed []*raftlogv1.Tombstone
	outcome := &raftlogv1.RetentionUndone{}
	for t, err := range held.WaitingSince(logTime + 1) {
		outcome.More = len(delayed) == most
		if err != nil || outcome.More {
			return delayed, outcome, err
		}
		if t.GetTenant() == tenant {
			delayed = append(delayed, t)
			outcome.IndexShards += removalsOf(t)
		}
	}
	return delayed, outcome, nil
}
