package statemachine

import (
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/results"
)

// Leaders propose these commands only in old data formats. Replaying an old log must always give the same results.

// decideCompaction is the form of decidePackedCompaction for data formats 1 and 2. Blocks that jobs make from segments are stored
// in the index until they are transferred.
func decideCompaction(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	return u.decideCompaction(command, false)
}

// importTombstones is importYieldingTombstones in data format 1: the tombstones do not yield to blocks that arrive later.
func importTombstones(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	return u.importTombstones(command, false)
}

// decideRetention is sweepRetention in data format 1, which has no approvals and no undo.
func decideRetention(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	decision := &raftlogv1.RetentionDecision{}
	if err := decision.UnmarshalVT(command.GetPayload()); err != nil {
		return results.Invalid(err), nil
	}
	if refused := refuseRetention(u, decision); refused != nil {
		return refused, nil
	}
	outcome, err := applyRetention(u, decision, 0, nil)
	if err != nil {
		return nil, err
	}
	return retained(outcome)
}
