package cluster

import (
	"fmt"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// moveProgressView is the progress of a move. The order of its fields is part of the JSON output format.
type moveProgressView struct {
	Phase             string  `json:"phase"`
	Rows              uint64  `json:"rows"`
	Bytes             uint64  `json:"bytes"`
	TotalBytes        uint64  `json:"total_bytes"`
	BytesPerSecond    uint64  `json:"bytes_per_second"`
	Waits             string  `json:"waits"`
	WritePauseSeconds float64 `json:"write_pause_seconds"`
	Rest              float64 `json:"rest_ratio,omitempty"`
}

func newMoveProgressView(p *clusterv1.MoveProgress) *moveProgressView {
	if p == nil {
		return nil
	}
	return &moveProgressView{
		Phase: p.GetPhase(), Rows: p.GetRows(), Bytes: p.GetBytes(), TotalBytes: findings.KnownTotal(p),
		BytesPerSecond: p.GetBytesPerSecond(),
		Waits:          p.GetWaits(), WritePauseSeconds: time.Duration(p.GetWritePause()).Seconds(), Rest: p.GetRest(),
	}
}

// targetOf returns the target group of a move, or 0 for other operations.
func targetOf(o *clusterv1.Operation) uint64 {
	if o.GetKind() != clusterv1.Operation_KIND_MOVE || len(o.GetAfter()) == 0 {
		return 0
	}
	return o.GetAfter()[0].GetGroupId()
}

// operationLeft describes the progress of the operation that the response names. It returns "" once the operation is done.
func operationLeft(state clusterstate.State, answer *nodev1.OperateResponse) (string, error) {
	id := answer.GetOperationId()
	if id == 0 {
		return "", nil
	}
	o := state.Operation(id)
	switch {
	case o == nil:
		return "", fmt.Errorf("operation %d is not listed any more: to see whether it completed: skerry ranges", id)
	case o.GetState() == clusterv1.Operation_STATE_DONE:
		return "", nil
	case o.GetState() == clusterv1.Operation_STATE_FAILED && o.GetKind() == clusterv1.Operation_KIND_MOVE:
		return "", fmt.Errorf("operation %d was given up, %s: %s", id, whereIs(o), o.GetError())
	case o.GetState() == clusterv1.Operation_STATE_FAILED:
		return "", fmt.Errorf("operation %d failed, the ranges are as they were: %s", id, o.GetError())
	case o.GetKind() == clusterv1.Operation_KIND_MOVE:
		return fmt.Sprintf("operation %d: %s", id, moveText(o)), nil
	}
	return fmt.Sprintf("operation %d is %s", id, output.EnumName(o.GetState().String(), "STATE_")), nil
}

// whereIs describes which group has the range after a move was committed or abandoned.
func whereIs(o *clusterv1.Operation) string {
	for _, r := range o.Placed() {
		return fmt.Sprintf("the range is in group %d, as range %d", r.GetGroupId(), r.GetRangeId())
	}
	return fmt.Sprintf("the range is in group %d", o.GetGroupId())
}

// moveText describes the progress of an unfinished move in one line.
func moveText(o *clusterv1.Operation) string {
	p := o.GetProgress()
	text := ""
	switch {
	case o.GetState() == clusterv1.Operation_STATE_MOVED:
		text = "the range is in its new group; the old group is removing its copy of the data"
	case o.GetState() == clusterv1.Operation_STATE_GIVEN_UP:
		text = fmt.Sprintf("given up (%s); group %d is removing its partial copy", o.GetError(), targetOf(o))
	case p == nil:
		text = "no progress reported yet"
	default:
		text = findings.Copied(o)
	}
	if o.GetPaused() && o.GetState() == clusterv1.Operation_STATE_RUNNING {
		return "paused; " + text // omit the reason for waiting, which can only be the pause
	}
	if p.GetWaits() != "" {
		text += "; waiting: " + p.GetWaits()
	}
	return text
}

// remedy returns advice for a move that is paused or blocked, or "" if the move is making progress.
func remedy(o *clusterv1.Operation) string {
	id := o.GetOperationId()
	switch {
	case o.GetState() == clusterv1.Operation_STATE_RUNNING && o.GetPaused() && o.Rebalance() != 0:
		return fmt.Sprintf("skerry rebalance resume; or, if only this move was paused: skerry operations resume %d", id)
	case o.GetState() == clusterv1.Operation_STATE_RUNNING && o.GetPaused():
		return fmt.Sprintf("skerry operations resume %d; or, to leave the range where it is: skerry operations cancel %d", id, id)
	case o.GetProgress().GetWaits() == "":
		return ""
	case o.GetState() == clusterv1.Operation_STATE_RUNNING:
		return fmt.Sprintf("nothing, if this is temporary; see: skerry doctor; or, to leave the range where it is: skerry operations cancel %d", id)
	}
	return "nothing, if this is temporary; see: skerry doctor"
}

// movesText describes the progress of all unfinished moves.
func movesText(operations []*clusterv1.Operation) string {
	text := ""
	for _, o := range operations {
		if o.GetKind() != clusterv1.Operation_KIND_MOVE || o.Ended() {
			continue
		}
		text += fmt.Sprintf("  operation %d: %s\n", o.GetOperationId(), output.OneLine(moveText(o)))
		if do := remedy(o); do != "" {
			text += "    do: " + do + "\n"
		}
	}
	if text == "" {
		return ""
	}
	return "\nmoves:\n\n" + text
}
