package receive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

const (
	// A run is a series of failures, and ends after runGap without one. runGap exceeds a query's timeout, so one failing client keeps a run going.
	runGap = 20 * time.Second
	// A run is reported once it has runFailures failures, because two errors within runGap may be unrelated.
	runFailures = 3
	// A router is failing if a run has lasted for failingAfter, and if in that last time several calls, and one in failingShare,
	// were not served.
	failingAfter, failingShare = 5 * time.Second, 4
	// runTenants limits how many affected tenants are recorded for a run of failures.
	runTenants = 20
	// A client that cancels a call within cancelMargin of the call's deadline has timed out.
	cancelMargin = 100 * time.Millisecond
)

// second counts the calls that ended in one second, by kind.
type second struct {
	unix          int64
	calls, failed [callKinds]uint64
	// unserved counts the failed calls that another router might have served.
	unserved uint64
}

const (
	adds = iota
	queries
	polls
	callKinds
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
	started time.Time
	// seconds is a ring that covers runGap.
	seconds [runGap/time.Second + 1]second
}

// count counts a call that has just ended, and returns the counts of the current second. The caller holds the lock.
func (f *failures) count(route string, failed bool) *second {
	now := time.Now().Unix()
	s := &f.seconds[now%int64(len(f.seconds))]
	if s.unix != now {
		*s = second{unix: now}
	}
	kind := queries
	switch route {
	case metastorev1.IndexService_AddBlock_FullMethodName:
		kind = adds
	case metastorev1.CompactionService_PollCompactionJobs_FullMethodName:
		kind = polls
	}
	s.calls[kind]++
	if failed {
		s.failed[kind]++
	}
	return s
}

// succeeded counts a call that the router has served.
func (f *failures) succeeded(route string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count(route, false)
}

// addCounts adds the recent calls to a report. A run of failures is not watered down by the successes before it, unless
// that would leave a kind of call without a count.
func (f *failures) addCounts(report *nodev1.CallFailures) {
	window := min(runGap, time.Since(f.started))
	counts, kinds := f.countsIn(window)
	if run := time.Since(f.first); run < window {
		if inRun, kindsInRun := f.countsIn(run); kindsInRun == kinds {
			window = run
			counts = inRun
		}
	}
	report.Window = int64(window)
	report.Adds, report.Queries, report.Polls = counts[adds], counts[queries], counts[polls]
}

// countsIn returns the calls of the last seconds, and which kinds there were.
func (f *failures) countsIn(window time.Duration) (counts [callKinds]*nodev1.CallCount, kinds [callKinds]bool) {
	for kind := range counts {
		counts[kind] = &nodev1.CallCount{}
		for _, s := range f.seconds {
			if s.unix >= time.Now().Add(-window).Unix() {
				counts[kind].Calls += s.calls[kind]
				counts[kind].Failed += s.failed[kind]
			}
		}
		kinds[kind] = counts[kind].Calls > 0
	}
	return counts, kinds
}

// tenantLimit matches the errors of the limits that the overrides file can set for a tenant.
var tenantLimit = regexp.MustCompile(`skerry_max_reads|skerry_max_answer_bytes|skerry_query_timeout`)

// note records the error of a call, unless it is a wrong query. Denied calls and refused blocks count, because they
// mean that a component of Pyroscope cannot work.
func (f *failures) note(ctx context.Context, route string, request any, err error) {
	atOwnLimit := tenantLimit.MatchString(err.Error())
	code := status.Code(err)
	switch deadline, limited := ctx.Deadline(); code {
	case codes.NotFound, codes.Unimplemented:
		return
	case codes.InvalidArgument, codes.ResourceExhausted:
		timedOut := strings.Contains(err.Error(), nodev1.QueryTimeoutText)
		if !atOwnLimit && !timedOut && route != metastorev1.IndexService_AddBlock_FullMethodName {
			return
		}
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
	if atOwnLimit {
		f.noteLimited(tenant)
		return
	}
	if time.Since(f.last) > runGap {
		f.first, f.tenants, f.inRun = time.Now(), nil, 0
		f.methods = nil
	}
	if !slices.Contains(f.methods, path.Base(route)) {
		f.methods = append(f.methods, path.Base(route))
	}
	f.inRun++
	now := f.count(route, true)
	if !fanout.IsOverload(err) && (code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled) {
		now.unserved++
	}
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

// CountDenied counts a denied call as failed.
func (b *Budget) CountDenied(route string) {
	b.failures.note(context.Background(), route, nil, status.Error(codes.PermissionDenied, "access control has denied the call: the log names the caller"))
}

// CountRejected counts a connection that was rejected as a failed call.
func (b *Budget) CountRejected(reason string) {
	b.failures.note(context.Background(), "TLS handshake", nil, status.Error(codes.Unauthenticated, reason))
}

// Failing reports whether many of the recent calls have timed out, or have found their groups unavailable.
func (b *Budget) Failing() bool {
	f := &b.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	var calls, unserved uint64
	for _, s := range f.seconds {
		if s.unix >= time.Now().Add(-failingAfter).Unix() {
			calls += s.calls[adds] + s.calls[queries] + s.calls[polls]
			unserved += s.unserved
		}
	}
	return f.last.Sub(f.first) >= failingAfter && unserved > 1 && failingShare*unserved >= calls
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
	f.addCounts(report)
	f.forgetLimited()
	report.LimitedTenants = slices.Sorted(maps.Keys(f.limited))
	return report
}
