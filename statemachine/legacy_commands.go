package statemachine

import (
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Leaders propose these commands only in old data formats. Replaying an old log must always give the same results.

// decideRetention is sweepRetention in data format 1, which has no approvals and no undo.
func decideRetention(u *update, _ *raftlogv1.Command, decision *raftlogv1.RetentionDecision) (*raftlogv1.Result, error) {
	if refused := refuseRetention(u, decision); refused != nil {
		return refused, nil
	}
	outcome, err := applyRetention(u, decision, 0, nil)
	if err != nil {
		return nil, err
	}
	return succeeded(outcome)
}
