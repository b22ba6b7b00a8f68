package fault

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// ErrRemoved means that the cluster has removed the node, for example by decommissioning. The node's process should exit.
var ErrRemoved = errors.New("the node was removed from its cluster")

const (
	// removedReason identifies ErrRemoved in the details of a gRPC status.
	removedReason = "NODE_REMOVED"
	// removedAt is the key of the removal time in the details of a gRPC status.
	removedAt = "at"
)

type removedError struct {
	text string
	at   time.Time // time of the removal; zero if unknown
}

// NodeRemoved returns the error with which a removed node is refused.
func NodeRemoved(node *clusterv1.Node) error {
	e := &removedError{text: fmt.Sprintf("%v: node %s was removed from the cluster: to use the machine again, start a node with an empty data directory",
		ErrUnwanted, node.GetNodeId())}
	if node.GetStateSince() > 0 {
		e.at = time.Unix(0, node.GetStateSince())
	}
	return e
}

func (e *removedError) Error() string { return e.text }

func (e *removedError) Is(target error) bool { return target == ErrRemoved || target == ErrUnwanted }

// RemovedAt returns the time of the node's removal from an error that wraps ErrRemoved. It returns false if the error carries no
// time.
func RemovedAt(err error) (time.Time, bool) {
	var e *removedError
	if !errors.As(err, &e) {
		return time.Time{}, false
	}
	return e.at, !e.at.IsZero()
}

func removedStatus(err error) error {
	info := &errdetails.ErrorInfo{Reason: removedReason, Domain: "skerry"}
	if at, known := RemovedAt(err); known {
		info.Metadata = map[string]string{removedAt: at.UTC().Format(time.RFC3339Nano)}
	}
	return detailedStatus(codes.FailedPrecondition, err.Error(), info)
}

// ReadRefusal converts a gRPC status that stands for ErrRemoved back into that error. It returns other errors unchanged.
func ReadRefusal(err error) error {
	if errors.Is(err, ErrRemoved) {
		return err
	}
	said := status.Convert(err)
	for _, detail := range said.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.GetReason() == removedReason {
			at, _ := time.Parse(time.RFC3339Nano, info.GetMetadata()[removedAt]) // zero if the status carries no time
			return &removedError{said.Message(), at}
		}
	}
	return err
}
