package fanout

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/reasons"
	"github.com/skerrydb/skerry/internal/refusal"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/rangemap"
)

// action is the router's reaction to a node's response or error.
type action int

const (
	// accept uses the response.
	accept action = iota
	// reroute corrects the range map with the range descriptors in the group's error, and resends the call to the new owner.
	reroute
	// repeat retries on the same replica after a backoff.
	repeat
	// elsewhere retries on another replica of the same group after a backoff.
	elsewhere
	// backOffOverload retries after a longer backoff, because the replica is overloaded. Reads do not back off: they try the other
	// replicas immediately, and fail if those are overloaded too.
	backOffOverload
	// surface returns the error to the client, because retrying cannot help.
	surface
)

// verdict is the classification of a node's response. It is based on the reason in the error's RouteError detail, or on the gRPC
// code if there is no such detail. It never depends on the error text.
type verdict struct {
	action action
	// outcome is the label value in skerry_router_attempts_total.
	outcome string
	hints   []*clusterv1.Range
}

func judge(err error) verdict {
	if err == nil {
		return verdict{action: accept, outcome: "ok"}
	}
	if late := (*lateError)(nil); errors.As(err, &late) {
		return verdict{action: elsewhere, outcome: timedOut}
	}
	if IsOverload(err) {
		return verdict{action: surface, outcome: "overloaded"}
	}
	s := nodeclient.AsStatus(err)
	if detail := refusal.RouteDetail(s); detail != nil {
		switch detail.GetReason() {
		case clusterv1.RouteError_REASON_NOT_OWNER:
			return verdict{reroute, "not_owner", detail.GetCurrent()}
		case clusterv1.RouteError_REASON_STALE_EPOCH:
			return verdict{reroute, "stale_epoch", detail.GetCurrent()}
		case clusterv1.RouteError_REASON_EPOCH_AHEAD:
			return verdict{action: repeat, outcome: "epoch_ahead"}
		case clusterv1.RouteError_REASON_NOT_READY:
			return verdict{action: elsewhere, outcome: "not_ready"}
		case clusterv1.RouteError_REASON_OVERLOADED:
			return verdict{action: backOffOverload, outcome: "overloaded"}
		case clusterv1.RouteError_REASON_AMBIGUOUS:
			// Try another replica, because this replica may be cut off from its group, and would then keep returning this error.
			return verdict{action: elsewhere, outcome: "ambiguous"}
		}
	}
	switch s.Code() {
	case codes.Aborted:
		return verdict{action: reroute, outcome: "not_owner"}
	case codes.Unavailable:
		return verdict{action: elsewhere, outcome: "unreachable"}
	case codes.ResourceExhausted:
		return verdict{action: backOffOverload, outcome: "overloaded"}
	case codes.InvalidArgument:
		return verdict{action: surface, outcome: "invalid"}
	case codes.Canceled, codes.DeadlineExceeded:
		return verdict{action: surface, outcome: "ended"}
	default:
		return verdict{action: surface, outcome: "failed"}
	}
}

// lateError means that one attempt timed out, perhaps because the replica hangs. The request continues on another replica.
type lateError struct {
	node  string
	after time.Duration
}

func (e *lateError) Error() string {
	return fmt.Sprintf("node %s did not answer within %v", e.node, e.after.Round(time.Millisecond))
}

// GRPCStatus returns the status that the caller gets if no other replica responds either.
func (e *lateError) GRPCStatus() *status.Status {
	return status.New(codes.DeadlineExceeded, e.Error())
}

// overloadError fails a read that every replica has refused because of overload.
type overloadError struct{ cause error }

func (e *overloadError) Error() string { return nodeclient.AsStatus(e.cause).Message() }
func (e *overloadError) Unwrap() error { return e.cause }

// Overloaded marks an error as caused by overload. Clients see it as UNAVAILABLE.
func Overloaded(cause error) error {
	reason := reasons.Overload
	if reasons.OfNode(cause) == reasons.TenantLimit {
		reason = reasons.TenantLimit
	}
	return reasons.Mark(reason, &overloadError{cause})
}

// IsOverload reports whether a request failed because of overload.
func IsOverload(err error) bool {
	return errors.As(err, new(*overloadError))
}

// GRPCStatus returns UNAVAILABLE, which all clients understand and retry.
func (e *overloadError) GRPCStatus() *status.Status { return status.New(codes.Unavailable, e.Error()) }

// spentError means that a request ran out of time or attempts, and that the client may retry it. It wraps the last attempt's error.
type spentError struct{ cause error }

// Spent marks a retryable error as final, because the request has run out of time or attempts.
func Spent(cause error) error { return &spentError{cause} }

func (e *spentError) Error() string { return e.cause.Error() }
func (e *spentError) Unwrap() error { return e.cause }

// edge converts an internal error into the one that the client gets. Pyroscope's clients retry every code except INVALID_ARGUMENT up to 50 times, follow
// leader hints in error details, and do not handle ABORTED. This function therefore drops all details, and returns only INVALID_ARGUMENT, UNAVAILABLE,
// INTERNAL, CANCELLED or DEADLINE_EXCEEDED. The node's reason stays with the error as a mark.
func (f *Fanout) edge(caller, inner context.Context, name string, err error) error {
	if lost := AsLost(err); lost != nil {
		f.metrics.spent.WithLabelValues(name).Inc()
		return lost
	}
	s := nodeclient.AsStatus(err)
	if errors.As(err, new(*spentError)) || s.Code() == codes.Canceled || s.Code() == codes.DeadlineExceeded {
		return f.Ended(caller, inner, name, err)
	}
	if IsOverload(err) {
		if !wirecodec.IsNoMemory(err) { // a lack of memory is not counted as overload, because the read waits and runs again
			f.CountOverload(name)
		}
		return Overloaded(err)
	}
	if s.Code() == codes.InvalidArgument {
		return reasons.Mark(reasons.OfNode(err), status.Error(codes.InvalidArgument, s.Message()))
	}
	f.log.Error("request failed", zap.String("call", name), zap.Error(err))
	return status.Error(codes.Internal, s.Message())
}

// Ended returns the error for a request that ran out of time. If the caller's deadline expired, it returns the caller's context error.
// If the router's own timeout expired, it returns UNAVAILABLE. Ended tells the two cases apart by which deadline is earlier. It cannot
// rely on which deadline has passed, because a node may report an expired deadline slightly before the router's timer fires.
func (f *Fanout) Ended(caller, inner context.Context, name string, err error) error {
	if caller.Err() != nil {
		return status.FromContextError(caller.Err()).Err()
	}
	if none, ok := errors.AsType[*rangemap.NoClusterError](err); ok {
		return status.Error(codes.Unavailable, none.Error())
	}
	own, limited := caller.Deadline()
	used, _ := inner.Deadline()
	if limited && !own.After(used) && nodeclient.AsStatus(err).Code() == codes.DeadlineExceeded {
		return status.FromContextError(context.DeadlineExceeded).Err()
	}
	f.metrics.spent.WithLabelValues(name).Inc()
	f.log.Warn("gave up", zap.String("call", name), zap.Error(err))
	return reasons.Mark(reasons.OfLastAttempt(err), status.Errorf(codes.Unavailable, "%s: gave up: %s", name, nodeclient.AsStatus(err).Message()))
}
