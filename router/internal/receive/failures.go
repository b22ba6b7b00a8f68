package receive

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/actorheader"
	"github.com/skerrydb/skerry/internal/reasons"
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
	outcomes map[outcome]tally
}

const (
	adds = iota
	queries
	polls
	callKinds
)

// failures counts the calls of Pyroscope's API that the router could not serve.
type failures struct {
	mu              sync.Mutex
	id              string
	refused, failed uint64
	first, last     time.Time
	inRun           int // failures since first
	lastError       string
	tenants         []string
	methods         map[string]bool
	// limited holds when tenants were last refused at their own limit.
	limited map[string]time.Time
	known   map[use]standing
	started time.Time
	// sightings has an entry for each pair of a method and an unknown field. fieldNames bounds it.
	sightings  map[string]sighting
	fieldNames unknownNames
	// seconds is a ring that covers runGap.
	seconds [runGap/time.Second + 1]second
}

// now returns the counts of the current second. The caller holds the lock.
func (f *failures) now() *second {
	unix := time.Now().Unix()
	s := &f.seconds[unix%int64(len(f.seconds))]
	if s.unix != unix {
		*s = second{unix: unix, outcomes: map[outcome]tally{}}
	}
	return s
}

// secondsIn returns the counts of the last seconds, oldest first. The caller holds the lock.
func (f *failures) secondsIn(window time.Duration) (recent []*second) {
	for unix := time.Now().Add(-window).Unix(); unix <= time.Now().Unix(); unix++ {
		if s := &f.seconds[unix%int64(len(f.seconds))]; s.unix == unix {
			recent = append(recent, s)
		}
	}
	return recent
}

// count counts a call that has just ended, and returns the counts of the current second. The caller holds the lock.
func (f *failures) count(route string, failed bool) *second {
	s := f.now()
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
func (f *failures) succeeded(ctx context.Context, route string) {
	u := use{clientOf(ctx), route}
	isCommand := actorheader.IsSet(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count(route, false).add(outcome{use: u}, "")
	f.remember(u, isCommand)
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
	report.Outcomes = f.outcomesIn(window)
	report.Adds, report.Queries, report.Polls = counts[adds], counts[queries], counts[polls]
}

// countsIn returns the calls of the last seconds, and which kinds there were.
func (f *failures) countsIn(window time.Duration) (counts [callKinds]*nodev1.CallCount, kinds [callKinds]bool) {
	for kind := range counts {
		counts[kind] = &nodev1.CallCount{}
		for _, s := range f.secondsIn(window) {
			counts[kind].Calls += s.calls[kind]
			counts[kind].Failed += s.failed[kind]
		}
		kinds[kind] = counts[kind].Calls > 0
	}
	return counts, kinds
}

// note records the error of a call, unless its caller has lost interest.
func (f *failures) note(ctx context.Context, route string, request any, err error) {
	if status.Code(err) == codes.Canceled {
		if deadline, limited := ctx.Deadline(); !limited || time.Until(deadline) > cancelMargin {
			return
		}
		err = status.Error(codes.Canceled, "the client has timed out")
	}
	u, reason := use{clientOf(ctx), route}, reasons.Of(err)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fail(u, fmt.Sprintf("%.150s", tenantOf(request)), reason, err)
}

func messageOf(err error) string {
	return strings.ToValidUTF8(fmt.Sprintf("%.300s", status.Convert(err).Message()), "?")
}

// fail counts a failed call under its reason. The caller holds the lock.
func (f *failures) fail(u use, tenant string, reason reasons.Reason, err error) {
	route, code := u.route, status.Code(err)
	if reason.Name == reasons.InvalidRequest && route == metastorev1.IndexService_AddBlock_FullMethodName {
		reason = reasons.Named(reasons.InvalidBlock) // No person has typed this request, and its profiles are at stake.
	}
	f.now().add(outcome{u, reason.Name}, messageOf(err))
	atOwnLimit := reason.Name == reasons.TenantLimit
	if reason.Kind == reasons.Intended && !atOwnLimit {
		return
	}
	if fanout.IsOverload(err) {
		f.refused++
	} else {
		f.failed++
	}
	if atOwnLimit {
		f.noteLimited(tenant)
		return
	}
	if time.Since(f.last) > runGap {
		f.first, f.tenants, f.inRun = time.Now(), nil, 0
		f.methods = map[string]bool{}
	}
	f.methods[path.Base(route)] = true
	f.inRun++
	now := f.count(route, true)
	if !fanout.IsOverload(err) && (code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled) {
		now.unserved++
	}
	f.last, f.lastError = time.Now(), messageOf(err)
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

// Failing reports whether many of the recent calls have timed out, or have found their groups unavailable.
func (b *Budget) Failing() bool {
	f := &b.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	var calls, unserved uint64
	for _, s := range f.secondsIn(failingAfter) {
		calls += s.calls[adds] + s.calls[queries] + s.calls[polls]
		unserved += s.unserved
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
		report.Methods = slices.Sorted(maps.Keys(f.methods))
	}
	f.addCounts(report)
	report.Clients = f.served()
	for _, key := range slices.Sorted(maps.Keys(f.sightings)) {
		if s := f.sightings[key]; time.Since(s.at) <= knownFor {
			report.UnknownFields = append(report.UnknownFields, s.field)
		}
	}
	f.forgetLimited()
	report.LimitedTenants = slices.Sorted(maps.Keys(f.limited))
	return report
}
