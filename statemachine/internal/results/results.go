// Package results makes the results of commands.
package results

import (
	"fmt"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// OK is the result of a command that was applied.
func OK() *raftlogv1.Result { return &raftlogv1.Result{Status: raftlogv1.Result_STATUS_OK} }

// Already is the result of a command that was applied before.
func Already() *raftlogv1.Result { return &raftlogv1.Result{Status: raftlogv1.Result_STATUS_ALREADY} }

// Invalid is the result of a malformed command.
func Invalid(err error) *raftlogv1.Result {
	return &raftlogv1.Result{Status: raftlogv1.Result_STATUS_INVALID, Message: err.Error()}
}

// Conflict is the result of a valid command that the current state does not allow.
func Conflict(format string, args ...any) *raftlogv1.Result {
	return &raftlogv1.Result{Status: raftlogv1.Result_STATUS_CONFLICT, Message: fmt.Sprintf(format, args...)}
}
