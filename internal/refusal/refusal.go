// Package refusal has the errors of the state machine that become gRPC statuses. The packages that only pass them on
// are thereby compiled and tested without Pebble.
package refusal

import (
	"errors"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

var (
	// ErrWrongSpan means that a request names a part of the hash space that does not contain the request's block.
	ErrWrongSpan = errors.New("the block's position in the hash space is outside the requested span")
	// ErrTooLarge means that a response exceeds the size that the caller allows.
	ErrTooLarge = errors.New("the response is too large")
)

// Route is the error of a read if the group does not own a requested part of the hash space, or the request has the
// wrong range epoch.
type Route struct{ Detail *clusterv1.RouteError }

func (e *Route) Error() string { return "routing: " + e.Detail.GetReason().String() }

// Replaced is the reason for ignoring a block that the index has had before. Such an add is a harmless repeat.
const Replaced = "it was already compacted into another block, or removed together with its object"

// RouteDetail returns the detail of a gRPC status in which a group explains why it refused a call, or nil if there is none.
func RouteDetail(status interface{ Details() []any }) *clusterv1.RouteError {
	for _, detail := range status.Details() {
		if found, ok := detail.(*clusterv1.RouteError); ok {
			return found
		}
	}
	return nil
}
