package receive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

const (
	// A run is a series of failures, and ends after runGap without one. runGap exceeds a query's timeout, so one failing client keeps a run going.
	runGap = 20 * time.Second
	// A run is reported once it has runFailures failures, because two errors within runGap may be unrelated.
	runFailures = 3
	// runTenants limits how many affected tenants are recorded for a run of failures.
	runTenants = 20
	// A client that cancels a call within cancelMargin of the call's deadline has timed out.
	cancelMargin = 100 * time.Millisecond
)

// failures counts the calls of Pyroscope's API that the router could not serve.
type failures struct {
	mu               sync.Mutex
	id               string
	refused, failed  uint64
	first, last      time.Time
	inRun            int // failures since first
	lastError        string
	tenants, methods []string
	// limited holds when tenants were last refused at their own limit.
	limited map[string]time.Time
}

// note records the error of a call, unless the caller has caused it.
func (f *failures) note(ctx context.Context, request any, err error) {
	switch deadline, limited := ctx.Deadline(); status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.ResourceExhausted, codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented:
		return
	case codes.Canceled:
		if !limited || time.Until(deadline) > cancelMargin {
			return
		}
		err = errors.New("the client has timed out")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if fanout.IsOverload(err) {
		f.refused++
	} else {
		f.failed++
	}
	tenant := fmt.Sprintf("%.150s", tenantOf(request))
	if strings.Contains(err.Error(), nodev1.TenantLimitAdvice) {
		f.noteLimited(tenant)
		return
	}
	if time.Since(f.last) > runGap {
		f.first, f.tenants, f.inRun = time.Now(), nil, 0
		f.methods = nil
	}
	if route, ok := grpc.Method(ctx); ok && !slices.Contains(f.methods, path.Base(route)) {
		f.methods = append(f.methods, path.Base(route))
	}
	f.inRun++
	f.last, f.lastError = time.Now(), fmt.Sprintf("%.300s", status.Convert(err).Message())
	if tenant != "" && len(f.tenants) < runTenants && !slices.Contains(f.tenants, tenant) {
		f.tenants = append(f.tenants, tenant)
	}
}

func (f *failures) noteLimited(tenant string) {
	if f.limited == nil {
		f.limited = map[string]time.Time{}
	}
	f.forgetLimited()
	if _, known := f.limited[tenant]; known || len(f.limited) < runTenants {
		f.limited[tenant] = time.Now()
	}
}

func (f *failures) forgetLimited() {
	maps.DeleteFunc(f.limited, func(_ string, at time.Time) bool { return time.Since(at) > runGap })
}

// Failures returns the failures of the calls that were received on public ports.
func (b *Budget) Failures() *nodev1.CallFailures {
	f := &b.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.id == "" {
		f.id = rand.Text()
	}
	report := &nodev1.CallFailures{RouterId: f.id, Refused: f.refused, Failed: f.failed}
	if time.Since(f.last) <= runGap && f.inRun >= runFailures {
		report.Lasting, report.LastError, report.Tenants = int64(f.last.Sub(f.first)), f.lastError, slices.Clone(f.tenants)
		report.Methods = slices.Clone(f.methods)
	}
	f.forgetLimited()
	report.LimitedTenants = slices.Sorted(maps.Keys(f.limited))
	return report
}
