package router

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// manyReports returns two reports for each job. All jobs belong to the same tenant and shard. The list has the first report of every
// job, followed by the second report of every job.
func manyReports(jobs int, status metastorev1.CompactionJobStatus) []*metastorev1.CompactionJobStatusUpdate {
	var updates []*metastorev1.CompactionJobStatusUpdate
	for token := uint64(1); token <= 2; token++ {
		for i := range jobs {
			updates = append(updates, &metastorev1.CompactionJobStatusUpdate{
				Name: metastorev1.JobName([]string{blockID(i)}, "acme", 1, 1), Token: token, Status: status,
			})
		}
	}
	return updates
}

// reported returns the number of jobs in each accepted call. It checks that each job is in only one call, with all its reports in order.
func reported(t testing.TB, c *fakeCluster, took func(entry) bool) (calls []int) {
	t.Helper()
	seen := map[string]bool{}
	for _, e := range c.calls(fanout.ReportCall.Name) {
		if !took(e) {
			continue
		}
		tokens := map[string][]uint64{}
		for _, update := range e.request.(*nodev1.PollCompactionRequest).Poll.StatusUpdates {
			tokens[update.Name] = append(tokens[update.Name], update.Token)
		}
		for name, got := range tokens {
			if seen[name] || !slices.Equal(got, []uint64{1, 2}) {
				t.Fatalf("%s came in an earlier call: %v; its reports are %v", name, seen[name], got)
			}
			seen[name] = true
		}
		calls = append(calls, len(tokens))
	}
	return calls
}

func all(entry) bool { return true }

func sum(counts []int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}

// A poll with more reports than a group accepts in one call is split into several calls.
func TestMoreReportsThanAGroupTakesAtOnce(t *testing.T) {
	const jobs = 25_000
	c := newFakeCluster(t, 4, 1, 1)
	r := c.start(t, Options{PollBudget: time.Minute}) // A busy machine needs more than the default.
	_, other := c.running("other", 1)
	mustPoll(t, r, 0, append(manyReports(jobs-1, metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS), other)...)
	calls := reported(t, c, func(e entry) bool {
		return e.request.(*nodev1.PollCompactionRequest).Poll.StatusUpdates[0].Name != other.Name
	})
	if len(calls) < 2 || sum(calls) != jobs-1 {
		t.Errorf("%d jobs were reported in %d calls", sum(calls), len(calls))
	}
}

// A poll with a few very large results is also split.
func TestMoreBytesThanAGroupTakesAtOnce(t *testing.T) {
	const jobs = 20
	c := newFakeCluster(t, 1, 1, 1)
	r := c.start(t, Options{PollBudget: time.Minute}) // A busy machine needs more than the default.
	updates := manyReports(jobs, metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS)
	text := strings.Repeat("x", 4<<20)
	for _, update := range updates[:jobs] {
		update.CompactedBlocks = &metastorev1.CompactedBlocks{NewBlocks: []*metastorev1.BlockMeta{{StringTable: []string{text}}}}
	}
	mustPoll(t, r, 0, updates...)
	if calls := reported(t, c, all); sum(calls) != jobs {
		t.Errorf("%v jobs were reported", calls)
	}
}

// The reports that a slow group accepts in time stay accepted. The rest are treated as if the group had not responded.
func TestReportsThatDoNotFitIntoTheBudget(t *testing.T) {
	for _, success := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const jobs = 10_000
			c := newFakeCluster(t, 1, 1, 1)
			r := c.start(t, Options{})
			c.mu.Lock()
			c.beforePoll = func(ctx context.Context, _ uint64) error {
				time.Sleep(400 * time.Millisecond)
				return ctx.Err() // no call should be cancelled
			}
			c.mu.Unlock()
			state := metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS
			if success {
				state = metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS
			}
			start := time.Now()
			answer, err := pollJobs(t.Context(), r, 0, manyReports(jobs, state)...)
			if waited := time.Since(start); waited > 4*time.Second {
				t.Errorf("the worker was answered after %v", waited)
			}
			taken := sum(reported(t, c, all))
			if taken < 2*1024 || taken == jobs {
				t.Errorf("%d of %d jobs were taken", taken, jobs)
			}
			if success {
				if s := wantCode(t, err, codes.Unavailable); !strings.HasPrefix(s.Message(), fmt.Sprint(2*(jobs-taken), " results were not accepted")) {
					t.Errorf("%d jobs were taken: %v", taken, err)
				}
				return
			}
			// The group accepted some reports, but renews no leases for them, because it does not know these jobs. So the only
			// assignments in the response are those that the router renews itself, for the jobs whose reports were not delivered.
			if err != nil || len(answer.Assignments) != jobs-taken {
				t.Errorf("%d jobs are kept, %d were taken: %v", len(answer.GetAssignments()), taken, err)
			}
		})
	}
}

// If a range moves between two calls, only the remaining reports go to the new group.
func TestRangeMovesBetweenReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 2000
		c := newFakeCluster(t, 4, 1, 1)
		r := c.start(t, Options{})
		keyspace, point := clusterv1.BlockPoint("acme", 1)
		from := r.Maps().Map().Lookup(keyspace, point).GetGroupId()
		to := from%4 + 2
		var once sync.Once
		c.setBefore(func(entry) error {
			if len(c.calls(fanout.ReportCall.Name)) == 2 {
				once.Do(func() { c.move(t, keyspace, point, to) })
			}
			return nil
		})
		mustPoll(t, r, 0, manyReports(jobs, metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS)...)
		first := true
		calls := reported(t, c, func(e entry) bool {
			took := first || e.group == to
			first = false
			return took
		})
		if sum(calls) != jobs || len(calls) < 3 {
			t.Errorf("groups took %v", calls)
		}
	})
}
