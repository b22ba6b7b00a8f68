package router

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

func pollJobs(
	ctx context.Context, r *Router, capacity uint32, updates ...*metastorev1.CompactionJobStatusUpdate,
) (*metastorev1.PollCompactionJobsResponse, error) {
	return r.compaction.PollCompactionJobs(ctx, &metastorev1.PollCompactionJobsRequest{JobCapacity: capacity, StatusUpdates: updates})
}

// mustPoll polls, and checks that each job in the response has an assignment and appears only once.
func mustPoll(t testing.TB, r *Router, capacity uint32, updates ...*metastorev1.CompactionJobStatusUpdate) *metastorev1.PollCompactionJobsResponse {
	t.Helper()
	answer, err := pollJobs(t.Context(), r, capacity, updates...)
	if err != nil {
		t.Fatal(err)
	}
	assigned := map[string]bool{}
	for _, assignment := range answer.GetAssignments() {
		if assigned[assignment.GetName()] {
			t.Errorf("%s is assigned twice", assignment.GetName())
		}
		assigned[assignment.GetName()] = true
	}
	for _, job := range answer.GetCompactionJobs() {
		if !assigned[job.GetName()] {
			t.Errorf("%s has no assignment", job.GetName())
		}
	}
	return answer
}

// dead makes calls to a group fail, whichever replica is asked.
func dead(groups ...uint64) func(entry) error {
	return func(e entry) error {
		if slices.Contains(groups, e.group) {
			return status.Error(codes.Unavailable, "connection refused")
		}
		return nil
	}
}

func TestReportsGoToTheirGroups(t *testing.T) {
	c := newFakeCluster(t, 8, 2, 1)
	r := c.start(t, Options{})
	want, groups := map[string]uint64{}, map[string]uint64{}
	var updates []*metastorev1.CompactionJobStatusUpdate
	for i := range 64 {
		tenant := fmt.Sprintf("tenant-%d", i/2)
		if i%4 == 0 {
			tenant = ""
		}
		group, update := c.running(tenant, uint32(i))
		want[update.Name], groups[update.Name] = update.Token, group
		if i%2 == 0 {
			update = succeeded(update)
			delete(want, update.Name)
		}
		updates = append(updates, update)
	}
	answer := mustPoll(t, r, 0, updates...)
	for _, assignment := range answer.Assignments {
		if want[assignment.Name] != assignment.Token {
			t.Errorf("%s was answered with token %d, want %d", assignment.Name, assignment.Token, want[assignment.Name])
		}
		delete(want, assignment.Name)
	}
	if len(want) > 0 || len(answer.CompactionJobs) > 0 {
		t.Errorf("no answer for %v; jobs without capacity: %v", want, answer.CompactionJobs)
	}
	seen := map[uint64]bool{}
	for _, e := range c.calls(fanout.ReportCall.Name) {
		if seen[e.group] {
			t.Errorf("group %d was called twice", e.group)
		}
		seen[e.group] = true
		request := e.request.(*nodev1.PollCompactionRequest)
		if request.Mode != nodev1.PollMode_POLL_MODE_REPORT || request.Poll.JobCapacity != 0 {
			t.Errorf("reports came with an offer: %v", request)
		}
		for _, update := range request.Poll.StatusUpdates {
			if groups[update.Name] != e.group {
				t.Errorf("%s went to group %d, want %d", update.Name, e.group, groups[update.Name])
			}
		}
	}
	if others := len(c.calls(fanout.ProbeCall.Name)) + len(c.calls(fanout.OfferCall.Name)); others > 0 {
		t.Errorf("%d calls for no slots", others)
	}
}

// twoGroups finds jobs of two tenants that live in different groups.
func twoGroups(c *fakeCluster) (groups [2]uint64, updates [2]*metastorev1.CompactionJobStatusUpdate) {
	groups[0], updates[0] = c.running("tenant", 1)
	for i := 0; updates[1] == nil || groups[1] == groups[0]; i++ {
		groups[1], updates[1] = c.running(fmt.Sprintf("other-%d", i), 1)
	}
	return groups, updates
}

func TestResultForADeadGroupFailsThePoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 1)
		r := c.start(t, Options{})
		groups, updates := twoGroups(c)
		c.queue(groups[0], 0, 5, 1)
		c.setBefore(dead(groups[1]))
		start := time.Now()
		_, err := pollJobs(t.Context(), r, 4, updates[0], succeeded(updates[1]))
		if s := wantCode(t, err, codes.Unavailable); !strings.Contains(s.Message(), updates[1].Name) || !strings.Contains(s.Message(), "report them again") {
			t.Errorf("the error does not help: %v", err)
		}
		if waited := time.Since(start); waited > 4*time.Second {
			t.Errorf("the worker was answered after %v", waited)
		}
		// The healthy group got its report. Because the poll failed, the router did not offer the worker's free slots to any group.
		if len(c.calls(fanout.ReportCall.Name)) < 2 || len(c.calls(fanout.OfferCall.Name)) > 0 {
			t.Errorf("%d reports, %d offers", len(c.calls(fanout.ReportCall.Name)), len(c.calls(fanout.OfferCall.Name)))
		}
		renewed := slices.ContainsFunc(c.calls(fanout.ReportCall.Name), func(e entry) bool { return e.group == groups[0] })
		if !renewed {
			t.Error("the healthy group did not get its report")
		}
		// The retried poll succeeds.
		c.setBefore(nil)
		mustPoll(t, r, 0, updates[0], succeeded(updates[1]))
	})
}

func TestJobsOfADeadGroupAreKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 3)
		registry := prometheus.NewRegistry()
		r, err := New(Options{}, c, c.seeds, nil, registry)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if _, err := r.Maps().Await(t.Context()); err != nil {
			t.Fatal(err)
		}
		groups, updates := twoGroups(c)
		c.queue(groups[0], 0, 5, 1)
		c.setBefore(dead(groups[1]))
		start := time.Now()
		answer := mustPoll(t, r, 2, updates[0], updates[1])
		if waited := time.Since(start); waited > 4*time.Second {
			t.Errorf("the worker was answered after %v", waited)
		}
		kept := slices.ContainsFunc(answer.Assignments, func(a *metastorev1.CompactionJobAssignment) bool {
			return a.Name == updates[1].Name && a.Token == updates[1].Token
		})
		if !kept {
			t.Errorf("the worker loses its job: %v", answer.Assignments)
		}
		if len(answer.CompactionJobs) != 2 {
			t.Errorf("got %d jobs for 2 slots", len(answer.CompactionJobs))
		}
		if got := counter(t, registry, "skerry_router_polls_total", "outcome", "degraded"); got != 1 {
			t.Errorf("counted %v degraded polls", got)
		}
		if got := counter(t, registry, "skerry_router_poll_jobs_total", "level", "0"); got != 2 {
			t.Errorf("counted %v jobs", got)
		}
		if got := counter(t, registry, "skerry_router_poll_unreachable_groups_total", "phase", "report"); got != 1 {
			t.Errorf("counted %v unreachable groups", got)
		}
	})
}

// A group that fails at once does not cancel the report to a slower group.
func TestReportsStandForThemselves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 1)
		r := c.start(t, Options{})
		groups, updates := twoGroups(c)
		var ended error
		c.mu.Lock()
		c.beforePoll = func(ctx context.Context, group uint64) error {
			if group == groups[1] {
				return status.Error(codes.Internal, "broken")
			}
			time.Sleep(100 * time.Millisecond)
			ended = ctx.Err()
			return nil
		}
		c.mu.Unlock()
		_, err := pollJobs(t.Context(), r, 0, updates[0], succeeded(updates[1]))
		wantCode(t, err, codes.Unavailable)
		if ended != nil {
			t.Errorf("the slower call was ended: %v", ended)
		}
	})
}

// A group with no due work gets no offers. A group that claims to have due work but assigns no jobs is not called again on every poll.
func TestIdleGroupsAreNotAskedAgainAtOnce(t *testing.T) {
	for name, test := range map[string]struct {
		work   fakeWork
		offers int
	}{
		"paused": {fakeWork{paused: true}, 0},
		"stuck":  {fakeWork{stuck: true}, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 1, 1, 1)
			r := c.start(t, Options{})
			*c.work(2) = test.work
			c.queue(2, 0, 10, 1)
			for range 20 {
				mustPoll(t, r, 4)
			}
			if got := len(c.calls(fanout.OfferCall.Name)); got != test.offers {
				t.Errorf("%s: the group got %d offers in one second, want %d", name, got, test.offers)
			}
		})
	}
}

func TestReportsFollowTheirRange(t *testing.T) {
	for _, hints := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 4, 1, 1)
			r := c.start(t, Options{})
			c.noHints = !hints
			group, first := c.running("acme", 1)
			_, second := c.running("acme", 2)
			target := group%4 + 2
			keyspace, point := clusterv1.BlockPoint("acme", 1)
			c.move(t, keyspace, point, target)
			if !hints {
				c.publish()
			}
			c.mu.Lock()
			c.work(target).jobs = c.work(group).jobs
			c.mu.Unlock()
			answer := mustPoll(t, r, 0, succeeded(first), second)
			if len(answer.Assignments) != 1 || answer.Assignments[0].Name != second.Name {
				t.Errorf("hints %v: got %v", hints, answer.Assignments)
			}
			calls := c.calls(fanout.ReportCall.Name)
			if last := calls[len(calls)-1]; last.group != target {
				t.Errorf("hints %v: the reports ended at group %d, want %d", hints, last.group, target)
			}
		})
	}
}

func TestStrangeNames(t *testing.T) {
	c := newFakeCluster(t, 4, 1, 1)
	r := c.start(t, Options{})
	var updates []*metastorev1.CompactionJobStatusUpdate
	// Tenant names that look like parts of job names, or need escaping.
	tenants := []string{"a-S1-L0", "-T", "a/../b", "%", "%41", ".", "naïve", "a\x00b", "-L-S-T", strings.Repeat("x", 150)}
	for i, tenant := range tenants {
		_, update := c.running(tenant, uint32(i))
		updates = append(updates, update)
	}
	names := []string{"", "x", "-T-S-L", "1-Tacme-S1", "1-Tacme-S1-L", "1-Tacme-S99999999999-L0", "1-T%zz-S1-L0", "1-T%4-S1-L0", "1-T%61-S1-L0",
		"\xff-Tacme-S1-L0", strings.Repeat("x", 1<<16)}
	for _, name := range names {
		updates = append(updates, &metastorev1.CompactionJobStatusUpdate{Name: name, Token: 1, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS})
	}
	answer := mustPoll(t, r, 0, updates...)
	if len(answer.Assignments) != len(tenants) {
		t.Errorf("got %d assignments, want %d", len(answer.Assignments), len(tenants))
	}
}

func TestUnreadableResultIsIgnored(t *testing.T) {
	c := newFakeCluster(t, 2, 1, 1)
	r := c.start(t, Options{})
	_, bad := c.running("acme", 1)
	_, good := c.running("acme", 2)
	bad = succeeded(bad)
	bad.CompactedBlocks.NewBlocks = []*metastorev1.BlockMeta{{Id: blockID(1), StringTable: []string{"", "\xff"}}}
	mustPoll(t, r, 0, bad, succeeded(good))
	for _, e := range c.calls(fanout.ReportCall.Name) {
		for _, update := range e.request.(*nodev1.PollCompactionRequest).Poll.StatusUpdates {
			if update.Name == bad.Name {
				t.Error("a result that no node can decode was sent on")
			}
		}
	}
}

// The time is simulated, or a busy machine would exceed the poll's timeout.
func TestManyUpdates(t *testing.T) { synctest.Test(t, testManyUpdates) }

func testManyUpdates(t *testing.T) {
	c := newFakeCluster(t, 16, 2, 1)
	r := c.start(t, Options{MaxUpdates: 10_000})
	const jobs = 10_000
	var updates []*metastorev1.CompactionJobStatusUpdate
	for i := range jobs {
		tenant := fmt.Sprintf("tenant-%d", i)
		updates = append(updates, &metastorev1.CompactionJobStatusUpdate{
			Name: metastorev1.JobName([]string{blockID(i)}, tenant, 1, 1), Token: 1, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS,
		})
	}
	mustPoll(t, r, 0, updates...)
	reported := 0
	for _, e := range c.calls(fanout.ReportCall.Name) {
		reported += len(e.request.(*nodev1.PollCompactionRequest).Poll.StatusUpdates)
	}
	if calls := len(c.calls(fanout.ReportCall.Name)); reported != jobs || calls > 16 {
		t.Errorf("%d reports in %d calls", reported, calls)
	}
	_, err := pollJobs(t.Context(), r, 0, append(updates, updates[0])...)
	wantCode(t, err, codes.InvalidArgument)
}

func TestSegmentsFirstAcrossGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 1)
		r := c.start(t, Options{})
		start := time.Now().UnixNano()
		// Queue blocks at three levels. The highest level has the oldest blocks.
		c.queue(2, 2, 8, start-int64(9*time.Hour))
		c.queue(3, 1, 8, start-int64(time.Hour))
		c.queue(4, 0, 5, start-int64(2*time.Minute))
		c.queue(5, 0, 5, start-int64(3*time.Minute))
		var levels []uint32
		for range 4 {
			for _, job := range mustPoll(t, r, 8).CompactionJobs {
				levels = append(levels, job.CompactionLevel)
			}
		}
		// A response lists its jobs by level.
		want := slices.Concat(make([]uint32, 10), slices.Repeat([]uint32{2}, 6), slices.Repeat([]uint32{1}, 6), []uint32{2, 2, 1, 1})
		if !slices.Equal(levels, want) {
			t.Errorf("jobs came in the order of levels %v", levels)
		}
	})
}

func TestOldestFirstWithinALevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 1)
		r := c.start(t, Options{})
		start := time.Now().UnixNano()
		for group := uint64(2); group <= 5; group++ {
			c.queue(group, 0, 1, start-int64(group)*int64(time.Minute))
		}
		for want := uint64(5); want >= 2; want-- {
			if jobs := mustPoll(t, r, 1).CompactionJobs; len(jobs) != 1 || c.assigned(want, 0) != 1 {
				t.Fatalf("group %d with the oldest blocks did not get the slot", want)
			}
		}
	})
}

// A worker never gets more jobs than it asked for, even if groups misbehave.
func TestNeverMoreThanCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 8, 2, 1)
		r := c.start(t, Options{})
		random := rand.New(rand.NewPCG(1, 2))
		c.work(3).generous = true
		c.work(4).paused = true
		total := 0
		for i := range 300 {
			if random.IntN(2) == 0 {
				c.queue(2+random.Uint64N(8), random.Uint32N(3), random.IntN(20), 1)
			}
			c.setBefore(nil)
			if random.IntN(4) == 0 {
				c.setBefore(dead(2+random.Uint64N(8), 2+random.Uint64N(8)))
			}
			capacity := random.Uint32N(12)
			answer := mustPoll(t, r, capacity)
			if got := len(answer.CompactionJobs); got > int(capacity) || got != len(answer.Assignments) {
				t.Fatalf("poll %d: %d jobs and %d assignments for %d slots", i, got, len(answer.Assignments), capacity)
			}
			total += len(answer.CompactionJobs)
			time.Sleep(time.Duration(random.IntN(3)) * time.Second)
		}
		if total < 300 {
			t.Errorf("only %d jobs in 300 polls", total)
		}
	})
}

// If a report makes the worker drop a job, the router offers that job's slot to the groups.
func TestFreedSlotsAreOffered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 1)
		r := c.start(t, Options{})
		group, update := c.running("acme", 1)
		update.Token++ // the job now belongs to another worker
		c.queue(group, 0, 5, 1)
		answer := mustPoll(t, r, 0, update)
		if len(answer.CompactionJobs) != 1 {
			t.Errorf("got %d jobs for one slot that became free", len(answer.CompactionJobs))
		}
	})
}

// No group with due work starves, however urgent the work of other groups is.
func TestNoGroupStarves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const groups, capacity = 40, 4
		c := newFakeCluster(t, groups, 1, 1)
		r := c.start(t, Options{})
		for group := uint64(3); group < groups+2; group++ {
			c.queue(group, 1, 3, 0)
		}
		served := map[uint64]int{}
		polls := 0
		// Once a group has waited longer than the planner's limit, at least one slot in four goes to the group that has waited longest.
		bound := 30 + 2*groups
		for ; polls < bound && len(served) < groups-1; polls++ {
			c.queue(2, 0, capacity, 1) // queue more jobs than the workers can do
			mustPoll(t, r, capacity)
			for group := uint64(3); group < groups+2; group++ {
				if _, known := served[group]; !known && c.assigned(group, 1) > 0 {
					served[group] = polls
				}
			}
			time.Sleep(time.Second)
		}
		if len(served) < groups-1 {
			t.Errorf("%d of %d groups were served in %d polls", len(served), groups-1, polls)
		}
		urgent := c.assigned(2, 0)
		if urgent < polls*capacity/2 {
			t.Errorf("urgent work got %d of %d slots", urgent, polls*capacity)
		}
		t.Logf("all groups served after %d polls; %d of %d slots went to urgent work", polls, urgent, polls*capacity)
	})
}

// Work in one of many idle groups is found within a few polls of a single worker.
func TestQuietGroupsAreFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const groups = 200
		c := newFakeCluster(t, groups, 1, 1)
		r := c.start(t, Options{})
		for range 10 {
			mustPoll(t, r, 1)
			time.Sleep(5 * time.Second)
		}
		random := rand.New(rand.NewPCG(3, 4))
		for range 20 {
			group := 2 + random.Uint64N(groups)
			before := c.assigned(group, 2)
			c.queue(group, 2, 1, time.Now().UnixNano())
			polls := 0
			for ; polls < 50 && c.assigned(group, 2) == before; polls++ {
				mustPoll(t, r, 1)
				time.Sleep(5 * time.Second)
			}
			if bound := (groups+32-1)/32 + 1; polls > bound {
				t.Errorf("group %d was served after %d polls, want %d", group, polls, bound)
			}
		}
	})
}

// Workers that poll at the same moment are sent to different groups.
func TestConcurrentPollsSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const groups, workers, slots = 8, 16, 4
		c := newFakeCluster(t, groups, 1, 1)
		r := c.start(t, Options{})
		for group := uint64(2); group < groups+2; group++ {
			c.queue(group, 0, 2*slots, 1)
		}
		mustPoll(t, r, 1) // the first poll learns how much work is due in each group
		c.setBefore(func(entry) error {
			time.Sleep(10 * time.Millisecond)
			return nil
		})
		before := len(c.calls(fanout.OfferCall.Name))
		var all sync.WaitGroup
		got := make([]int, workers)
		for i := range workers {
			all.Go(func() {
				answer := mustPoll(t, r, slots)
				got[i] = len(answer.CompactionJobs)
			})
		}
		all.Wait()
		asked := map[uint64]int{}
		for _, e := range c.calls(fanout.OfferCall.Name)[before:] {
			asked[e.group]++
		}
		total := 0
		for _, n := range got {
			total += n
		}
		for group, n := range asked {
			if n > 12 {
				t.Errorf("group %d was asked %d times by %d workers", group, n, workers)
			}
		}
		if len(asked) < groups || total < groups*slots {
			t.Errorf("%d groups were asked, %d jobs handed out: %v", len(asked), total, got)
		}
		t.Logf("asked %v, got %v", asked, got)
	})
}

// This test uses real time and parallelism, for the race detector. Every job must be assigned exactly once.
func TestConcurrentWorkers(t *testing.T) {
	const groups, workers, jobs = 6, 8, 60
	c := newFakeCluster(t, groups, 2, 3)
	r := c.start(t, Options{})
	for group := uint64(2); group < groups+2; group++ {
		c.queue(group, uint32(group%3), jobs, 1)
	}
	var (
		all  sync.WaitGroup
		mu   sync.Mutex
		seen = map[string]bool{}
	)
	for range workers {
		all.Go(func() {
			deadline := time.Now().Add(20 * time.Second)
			for time.Now().Before(deadline) {
				answer, err := pollJobs(t.Context(), r, 5)
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				for _, job := range answer.CompactionJobs {
					if seen[job.Name] {
						t.Errorf("%s was handed out twice", job.Name)
					}
					seen[job.Name] = true
				}
				done := len(seen) == groups*jobs
				mu.Unlock()
				if done {
					return
				}
			}
		})
	}
	all.Wait()
	if len(seen) != groups*jobs {
		t.Errorf("%d of %d jobs were handed out", len(seen), groups*jobs)
	}
}

// Groups that report due work but assign no jobs do not prevent other groups from filling a worker's slots.
func TestIdleWorkDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const groups = 30
		c := newFakeCluster(t, groups, 1, 1)
		r := c.start(t, Options{})
		for group := uint64(2); group < groups+2; group++ {
			c.queue(group, 0, 100, 1)
			c.work(group).paused = true
		}
		c.work(groups + 1).paused = false
		c.queue(groups+1, 1, 100, 1)
		total := 0
		for range 10 {
			total += len(mustPoll(t, r, 4).CompactionJobs)
			time.Sleep(time.Second)
		}
		if total < 20 {
			t.Errorf("got %d jobs for 40 slots beside paused groups", total)
		}
	})
}

// An offer is retried only if the first attempt certainly had no effect.
func TestOffersAreNotRepeated(t *testing.T) {
	for reason, want := range map[clusterv1.RouteError_Reason]int{
		clusterv1.RouteError_REASON_NOT_READY: 3, clusterv1.RouteError_REASON_AMBIGUOUS: 1, clusterv1.RouteError_REASON_OVERLOADED: 1,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 1, 1, 3)
			r := c.start(t, Options{})
			c.queue(2, 0, 10, 1)
			c.setBefore(func(e entry) error {
				if e.call == fanout.OfferCall.Name {
					return routeFault(codes.Unavailable, reason)
				}
				return nil
			})
			if jobs := mustPoll(t, r, 4).CompactionJobs; len(jobs) > 0 {
				t.Errorf("got %v", jobs)
			}
			if got := len(c.calls(fanout.OfferCall.Name)); got != want {
				t.Errorf("%v: %d offers, want %d", reason, got, want)
			}
		})
	}
}

// Hanging groups delay a poll for a bounded time, and later polls for less.
func TestHangingGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 4, 1, 1)
		r := c.start(t, Options{})
		c.queue(5, 0, 20, 1)
		c.hang(2, 3)
		for i := range 5 {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			start := time.Now()
			answer, err := pollJobs(ctx, r, 2)
			cancel()
			if err != nil || len(answer.CompactionJobs) != 2 {
				t.Fatalf("poll %d: %v, %v", i, answer, err)
			}
			if waited := time.Since(start); waited > time.Second {
				t.Errorf("poll %d took %v", i, waited)
			}
		}
	})
}

func TestPollEndsWithItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2, 1, 1)
		r := c.start(t, Options{})
		_, update := c.running("acme", 1)
		c.setBefore(dead(2, 3))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := pollJobs(ctx, r, 1, succeeded(update))
		wantCode(t, err, codes.Canceled)
		// If the caller's deadline comes before the router's poll timeout, the poll still responds before that deadline.
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = pollJobs(ctx, r, 1, succeeded(update))
		wantCode(t, err, codes.Unavailable)
		if ctx.Err() != nil {
			t.Error("the caller was not answered in time")
		}
	})
}

// BenchmarkPoll measures the cost of choosing groups for 8 slots, both with no work and with work that no group assigns.
func BenchmarkPoll(b *testing.B) {
	for _, groups := range []int{4, 64, 1024} {
		for _, work := range []bool{true, false} {
			b.Run(fmt.Sprintf("groups=%d/work=%v", groups, work), func(b *testing.B) {
				c := newFakeCluster(b, groups, 2, 1)
				r := c.start(b, Options{})
				for group := range uint64(groups) {
					if work {
						c.queue(group+2, 0, 1, 1)
						c.work(group + 2).paused = true
					}
				}
				for range groups/32 + 1 {
					mustPoll(b, r, 1)
				}
				for b.Loop() {
					mustPoll(b, r, 8)
				}
			})
		}
	}
}
