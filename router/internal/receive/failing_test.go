package receive

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// A router is failing only if many calls keep failing in a way that another router might avoid.
func TestFailing(t *testing.T) {
	const route = metastorev1.IndexService_AddBlock_FullMethodName
	for name, test := range map[string]struct {
		code               codes.Code
		seconds, successes int
		want               bool
	}{
		"cut off":          {codes.Unavailable, 6, 0, true},
		"half timed out":   {codes.DeadlineExceeded, 6, 1, true},
		"an election":      {codes.Unavailable, 3, 0, false},
		"one group of ten": {codes.Unavailable, 60, 9, false},
		"denied":           {codes.PermissionDenied, 60, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := NewBudget(1<<20, zap.NewNop())
				for range test.seconds {
					time.Sleep(time.Second)
					b.failures.note(t.Context(), route, nil, status.Error(test.code, "failed"))
					for range test.successes {
						b.failures.succeeded(t.Context(), route)
					}
				}
				if b.Failing() != test.want {
					t.Errorf("Failing returns %t", !test.want)
				}
				time.Sleep(failingAfter + time.Second)
				if b.Failing() {
					t.Error("the router is still failing without any call")
				}
			})
		})
	}
}
