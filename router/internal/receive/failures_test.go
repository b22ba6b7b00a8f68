package receive

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

func TestFailuresOfTheRouterAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1<<20, zap.NewNop())
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		note := func(tenant string, err error) {
			b.failures.note(ctx, &metastorev1.GetTenantRequest{TenantId: tenant}, err)
		}
		note("wrong", status.Error(codes.InvalidArgument, ""))
		note("impatient", status.Error(codes.Canceled, ""))
		note("refused", fanout.Overloaded(errors.New("busy")))
		time.Sleep(2 * time.Second)
		note("timed out", status.Error(codes.Canceled, ""))
		if got := b.Failures(); got.Lasting != 0 {
			t.Errorf("two failures count as a run: %v", got)
		}
		note("refused", fanout.Overloaded(errors.New("busy")))
		got := b.Failures()
		if got.Failed != 1 || got.Refused != 2 || got.Lasting != int64(2*time.Second) || !slices.Equal(got.Tenants, []string{"refused", "timed out"}) {
			t.Errorf("got %v", got)
		}
		time.Sleep(runGap + time.Second)
		if got := b.Failures(); got.Failed != 1 || got.Lasting != 0 || len(got.Tenants) > 0 {
			t.Errorf("after the run has ended: %v", got)
		}
	})
}

func TestTenantAtItsLimitIsNoOutage(t *testing.T) {
	b := &Budget{}
	for range 2 * runFailures {
		b.failures.note(t.Context(), &metastorev1.GetTenantRequest{TenantId: "noisy"}, status.Error(codes.Unavailable, nodev1.TenantLimitAdvice))
	}
	if got := b.Failures(); got.LastError != "" || !slices.Equal(got.LimitedTenants, []string{"noisy"}) {
		t.Error(got)
	}
}
