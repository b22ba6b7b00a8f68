package findings

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// OperationState returns an operation's state in words. The directory records a move as failed also if it was ended on
// purpose, so only the error tells those apart.
func OperationState(o *clusterv1.Operation) string {
	failed := o.GetState() == clusterv1.Operation_STATE_FAILED
	switch {
	case o.GetPaused() && o.GetState() == clusterv1.Operation_STATE_RUNNING:
		return "paused"
	case failed && o.GetError() == fmt.Sprintf("rebalance %d was stopped", o.Rebalance()):
		return "stopped"
	case failed && strings.HasPrefix(o.GetError(), "cancelled"):
		return "cancelled"
	}
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(o.GetState().String(), "STATE_")), "_", " ")
}

// OperationError returns what an operation's error adds to its OperationState.
func OperationError(o *clusterv1.Operation) string {
	switch state := OperationState(o); state {
	case "stopped":
		return fmt.Sprintf("with rebalance %d", o.Rebalance())
	case "cancelled":
		return strings.TrimLeft(strings.TrimPrefix(o.GetError(), state), ": ")
	}
	return o.GetError()
}

// maxMoveBytes bounds a plausible estimate of a move's size. It is far more than any group holds.
const maxMoveBytes = 16 << 40

// KnownTotal returns the estimated size of a move in bytes, or 0 if the node's estimate cannot be right.
func KnownTotal(p *clusterv1.MoveProgress) uint64 {
	if total := p.GetTotalBytes(); total >= p.GetBytes() && total <= maxMoveBytes {
		return total
	}
	return 0
}

// Copied formats the progress of a copy, such as "copying, 42% of 1.2 GiB, 8.0 MiB/s, 1m29s left".
func Copied(o *clusterv1.Operation) string {
	p := o.GetProgress()
	text := cmp.Or(p.GetPhase(), "beginning")
	done, total := p.GetBytes(), KnownTotal(p)
	if total > 0 {
		text += fmt.Sprintf(", %d%% of %s", 100*done/total, output.Size(total))
	} else if done > 0 {
		text += ", " + output.Size(done) + " so far"
	}
	speed := p.GetBytesPerSecond()
	stands := o.GetPaused() || p.GetWaits() != "" || o.GetState() != clusterv1.Operation_STATE_RUNNING
	if stands || speed == 0 {
		return text
	}
	text += ", " + output.Size(speed) + "/s"
	// Omit an estimate of more than a year, because it is meaningless.
	const longest = 365 * 24 * time.Hour
	if left := float64(total-min(done, total)) / float64(speed); left > 0 && left < longest.Seconds() {
		text += ", " + output.Span(time.Duration(left*float64(time.Second))) + " left"
	}
	if rest := p.GetRest(); rest > 0 {
		text += fmt.Sprintf("; throttled to copy only %.0f%% of the time, in favour of client requests", 100/(1+rest))
	}
	return text
}
