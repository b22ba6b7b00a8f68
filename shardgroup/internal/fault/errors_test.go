package fault

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/reasons"
	"github.com/skerrydb/skerry/internal/refusal"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

func TestStatusOfErrors(t *testing.T) {
	refused := func(reason clusterv1.RouteError_Reason) error {
		return &refusal.Route{Detail: &clusterv1.RouteError{Reason: reason, Current: []*clusterv1.Range{{RangeId: 3}}}}
	}
	for _, test := range []struct {
		err    error
		code   codes.Code
		reason clusterv1.RouteError_Reason
	}{
		{context.Canceled, codes.Canceled, 0},
		{context.DeadlineExceeded, codes.DeadlineExceeded, 0},
		{ErrBadRequest, codes.InvalidArgument, 0},
		{metastorev1.ErrInvalidBlock, codes.InvalidArgument, 0},
		{metastorev1.ErrInvalidID, codes.InvalidArgument, 0},
		{selector.ErrInvalid, codes.InvalidArgument, 0},
		{refusal.ErrTooLarge, codes.InvalidArgument, 0},
		{refusal.ErrWrongSpan, codes.InvalidArgument, 0},
		{ErrAmbiguous, codes.Unavailable, clusterv1.RouteError_REASON_AMBIGUOUS},
		{ErrNotReady, codes.Unavailable, clusterv1.RouteError_REASON_NOT_READY},
		{ErrNotHere, codes.Aborted, clusterv1.RouteError_REASON_NOT_OWNER},
		{ErrOverloaded, codes.ResourceExhausted, clusterv1.RouteError_REASON_OVERLOADED},
		{ErrRefused, codes.Internal, 0},
		{errors.New("anything else"), codes.Internal, 0},
		{status.Error(codes.Unavailable, "another node says so"), codes.Unavailable, 0},
		{refused(clusterv1.RouteError_REASON_NOT_OWNER), codes.Aborted, clusterv1.RouteError_REASON_NOT_OWNER},
		{refused(clusterv1.RouteError_REASON_STALE_EPOCH), codes.Aborted, clusterv1.RouteError_REASON_STALE_EPOCH},
		{refused(clusterv1.RouteError_REASON_EPOCH_AHEAD), codes.Unavailable, clusterv1.RouteError_REASON_EPOCH_AHEAD},
		{refused(clusterv1.RouteError_REASON_NOT_READY), codes.Unavailable, clusterv1.RouteError_REASON_NOT_READY},
	} {
		got := status.Convert(ToStatus(fmt.Errorf("while testing: %w", test.err), 9))
		if got.Code() != test.code {
			t.Errorf("%v is %s, want %s", test.err, got.Code(), test.code)
		}
		if reason := RouteDetail(got.Err()).GetReason(); reason != test.reason {
			t.Errorf("%v has reason %s, want %s", test.err, reason, test.reason)
		}
		// Routers of all releases ask again with more memory only if the status has no detail.
		_, forwarded := status.FromError(test.err)
		if bare := forwarded || errors.Is(test.err, refusal.ErrTooLarge); bare != (reasons.InDetail(got) == "") {
			t.Errorf("%v has the details %v", test.err, got.Details())
		}
	}
	if ToStatus(nil, 1) != nil {
		t.Error("no error became one")
	}
}
