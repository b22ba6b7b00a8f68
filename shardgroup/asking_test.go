package shardgroup_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/patterns"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

func approve(t *testing.T, node *shardgroup.Node, dry bool, approval *raftlogv1.RetentionApproval) ([]*nodev1.RetentionQuestion, error) {
	t.Helper()
	answer, err := node.Service().ApproveRetention(t.Context(), &nodev1.ApproveRetentionRequest{GroupId: dataGroup, Approval: approval, DryRun: dry})
	return answer.GetApproved(), err
}

func approvalOf(q *nodev1.RetentionQuestion) *raftlogv1.RetentionApproval {
	return &raftlogv1.RetentionApproval{Period: q.GetPeriod(), Until: q.GetUntil()}
}

// approveAsked approves all deletions for which retention awaits approval.
func approveAsked(t *testing.T, node *shardgroup.Node) {
	t.Helper()
	// A plan by tenant, which operators ask for, waits for the running sweep. That sweep may have read the test's clock before it
	// advanced, and would then use up the approval without removing anything.
	byTenant := &nodev1.PlanRetentionRequest{GroupId: dataGroup, ByTenant: true}
	if _, err := node.Service().PlanRetention(t.Context(), byTenant); err != nil {
		t.Fatal(err)
	}
	for _, q := range planRetention(t, node, 0).GetQuestions() {
		if _, err := approve(t, node, false, approvalOf(q)); err != nil {
			t.Fatal(err)
		}
	}
}

// A shortened retention period deletes nothing until an operator approves. Then it deletes what the preview showed.
func TestShorterPeriodsAsk(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	periods := make(chan retention.Periods, 1)
	periods <- retention.Periods{Default: 31 * 24 * time.Hour}
	node, m, clock := openAt(t, func(o *shardgroup.Options) {
		o.RetentionInterval = time.Millisecond
		o.Periods = func() (retention.Periods, error) { p := <-periods; periods <- p; return p, nil }
	})
	for serial, tenant := range []string{"anna", "bert", "carl"} {
		add(t, node, m, testBlock(serial, tenant, 1, 3))
	}
	// Let sweeps run while ten days pass.
	for range 10 {
		clock.advance(24 * time.Hour)
		from := node.Sweeps()
		wait.For(t, "sweeps", func() bool { return node.Sweeps() >= from+2 })
	}
	if questions := planRetention(t, node, 0).GetQuestions(); len(questions) != 0 {
		t.Fatalf("asked for nothing: %v", questions)
	}
	<-periods
	periods <- retention.Periods{Default: 31 * 24 * time.Hour, Overrides: map[string]time.Duration{"anna": 48 * time.Hour, "bert": 48 * time.Hour}}
	wait.For(t, "the question", func() bool { return node.AwaitingApproval() == 2 })
	if left := blocksLeft(t, node); left != "anna bert carl" {
		t.Fatalf("left: %s", left)
	}
	plan := planRetention(t, node, 0)
	if len(plan.GetQuestions()) != 1 || len(plan.GetRemove()) != 0 {
		t.Fatalf("plan %v", plan)
	}
	only, err := node.Service().PlanRetention(t.Context(), &nodev1.PlanRetentionRequest{GroupId: dataGroup, Tenant: patterns.NoTenant})
	if err != nil || len(only.Questions)+len(only.Keep) > 0 || len(only.GetPeriods().GetTenants()) != 2 {
		t.Errorf("a request for the periods has got %v, %v", only, err)
	}
	asked := plan.GetQuestions()[0]
	if asked.GetIndexShards() != 2 || asked.GetBlocks() != 2 || asked.GetTenantCount() != 2 || asked.GetPeriod() != int64(48*time.Hour) {
		t.Errorf("asked %v", asked)
	}

	further, other, early := approvalOf(asked), approvalOf(asked), approvalOf(asked)
	further.Until += int64(time.Hour)
	if _, err := approve(t, node, false, further); status.Code(err) != codes.InvalidArgument {
		t.Errorf("approved what nobody asked: %v", err)
	}
	other.Period++
	early.Until = blockTime.UnixNano()
	for _, approval := range []*raftlogv1.RetentionApproval{other, early} {
		if approved, err := approve(t, node, false, approval); len(approved) != 0 || err != nil {
			t.Errorf("%v lets go %v, %v", approval, approved, err)
		}
	}
	ofBert := approvalOf(asked)
	ofBert.Tenant = "bert"
	for _, dry := range []bool{true, false} {
		if left := blocksLeft(t, node); left != "anna bert carl" {
			t.Errorf("left: %s", left)
		}
		approved, err := approve(t, node, dry, ofBert)
		if err != nil || len(approved) != 1 || approved[0].GetIndexShards() != 1 || approved[0].GetTenants()[0] != "bert" {
			t.Fatalf("approved %v, %v", approved, err)
		}
	}
	wait.For(t, "the removal", func() bool { return blocksLeft(t, node) == "anna carl" })
	wait.For(t, "one question less", func() bool { return node.AwaitingApproval() == 1 })

	// Restoring the old period cancels the request for approval.
	<-periods
	periods <- retention.Periods{Default: 31 * 24 * time.Hour}
	wait.For(t, "the end of the question", func() bool { return node.AwaitingApproval() == 0 })
	if left := blocksLeft(t, node); left != "anna carl" {
		t.Errorf("left: %s", left)
	}
	_, err = node.Service().ApproveRetention(t.Context(), &nodev1.ApproveRetentionRequest{GroupId: clusterv1.DirectoryGroup, Approval: ofBert})
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("got %v", err)
	}
	if _, err := approve(t, node, false, nil); status.Code(err) != codes.InvalidArgument {
		t.Errorf("got %v", err)
	}
}

// awaitPasses waits until two more sweeps have ended, so that one has run from start to end.
func awaitPasses(t *testing.T, node *shardgroup.Node) {
	t.Helper()
	from := node.Sweeps()
	wait.For(t, "sweeps", func() bool { return node.Sweeps() >= from+2 })
}

// wantQuestion checks that a tenant's block survives several passes, and that retention asks for approval with the given reason.
func wantQuestion(t *testing.T, node *shardgroup.Node, left, reason string) {
	t.Helper()
	awaitPasses(t, node)
	awaitPasses(t, node)
	questions := planRetention(t, node, 0).GetQuestions()
	if got := blocksLeft(t, node); got != left || len(questions) != 1 || !strings.Contains(questions[0].GetReason(), reason) {
		t.Fatalf("left: %q, asked: %v; want %q and a question about %q", got, questions, left, reason)
	}
}

// Data that has already expired when it is added is deleted only after an approval, even if it expired only an hour ago.
func TestExpiredArrivalsAsk(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	clock := newClock(blockTime.Add(31*24*time.Hour + 13*time.Hour))
	node, m, _ := openAt(t, func(o *shardgroup.Options) { o.Now, o.RetentionInterval = clock.now, time.Millisecond })
	for serial, tenant := range []string{"anna", "bert"} { // the approval for the first expired block does not cover the second
		awaitPasses(t, node)
		add(t, node, m, testBlock(serial, tenant, 1, 3))
		wantQuestion(t, node, tenant, "imported, rebuilt or added")
		approveAsked(t, node)
		wait.For(t, "the removal", func() bool { return blocksLeft(t, node) == "" })
	}
	if periods := planRetention(t, node, 0).GetPeriods(); periods.GetDefaultPeriod() != int64(31*24*time.Hour) || periods.GetGrace() != int64(6*time.Hour) {
		t.Errorf("periods %v", periods)
	}
}

// A retention period that is shorter than a partition's time window needs approval once. Later partitions then expire without another approval.
func TestShortPeriodsAskOnce(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	node, m, clock := openAt(t, func(o *shardgroup.Options) {
		o.RetentionInterval, o.Retention = time.Millisecond, retention.Defaults()
		o.Retention.Periods.Default = 12 * time.Minute
	})
	const sixHours = int(6 * time.Hour / time.Millisecond)
	add(t, node, m, testBlock(0, "anna", 1, 3))
	add(t, node, m, testBlock(sixHours, "anna", 1, 3))
	awaitPasses(t, node)
	clock.advance(13 * time.Hour)
	wantQuestion(t, node, "anna", "shorter than a partition")
	approveAsked(t, node)
	wait.For(t, "the removal", func() bool { return len(tombstones(t, node)) == 1 })
	awaitPasses(t, node)
	clock.advance(6 * time.Hour)
	wait.For(t, "the next removal", func() bool { return len(tombstones(t, node)) == 2 })
}

// Retention asks for approval after the wall clock jumps, even by less than a day. (A gap of more than a day always needs approval.)
func TestJumpOfTheClockAsks(t *testing.T) {
	t.Parallel()
	var off atomic.Int64
	node, m, clock := openAt(t, func(o *shardgroup.Options) {
		o.ClockOff = func() time.Duration { return time.Duration(off.Load()) }
		o.RetentionInterval, o.Retention = time.Millisecond, retention.Defaults()
		o.Retention.Periods = retention.Periods{Default: 6 * time.Hour, Overrides: map[string]time.Duration{"bert": 12 * time.Hour}}
	})
	add(t, node, m, testBlock(0, "anna", 1, 3))
	add(t, node, m, testBlock(1, "bert", 1, 3))
	awaitPasses(t, node)
	off.Store(int64(20 * time.Hour))
	wantQuestion(t, node, "anna bert", "jumped ahead by 20h")
	off.Store(0)
	wait.For(t, "the end of the question", func() bool { return node.AwaitingApproval() == 0 })

	// After this second jump the operator approves, and data then expires according to the new time.
	off.Store(int64(20 * time.Hour))
	wantQuestion(t, node, "anna bert", "jumped ahead by 20h")
	approveAsked(t, node)
	wait.For(t, "the removal", func() bool { return blocksLeft(t, node) == "bert" })
	awaitPasses(t, node)
	clock.advance(6 * time.Hour)
	wait.For(t, "the next removal", func() bool { return blocksLeft(t, node) == "" })
}

// Deletions that need approval are shown and can be approved, even if a sweep would have to read far more rows than its limit allows to
// reach them.
func TestApprovalsReachAll(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	var shorter atomic.Bool
	node, m, clock := openAt(t, func(o *shardgroup.Options) {
		o.RetentionInterval = time.Millisecond
		o.Retention = retention.Defaults()
		o.Retention.RowsMax = 2
		o.Periods = func() (retention.Periods, error) {
			if shorter.Load() {
				return retention.Periods{Overrides: map[string]time.Duration{"bert": time.Hour}}, nil
			}
			return retention.Periods{Default: 300 * 24 * time.Hour}, nil
		}
	})
	for shard := range uint32(7) {
		add(t, node, m, testBlock(0, "anna", shard+1, 3))
	}
	add(t, node, m, testBlock(1, "bert", 1, 3))
	from := node.Sweeps()
	wait.For(t, "a pass", func() bool { return node.Sweeps() >= from+10 })
	clock.advance(100 * 24 * time.Hour)
	shorter.Store(true)
	wait.For(t, "the question", func() bool { return node.AwaitingApproval() == 1 })
	if questions := planRetention(t, node, 0).GetQuestions(); len(questions) != 1 || questions[0].GetBlocks() != 1 {
		t.Fatalf("asked: %v", questions)
	}
	approveAsked(t, node)
	wait.For(t, "the removal", func() bool { return !strings.Contains(blocksLeft(t, node), "bert") })
}

// In data format 1, retention deletes without approval, because older releases do not know approval records. Once the upgrade is
// finalized, approval is required.
func TestAskingWaitsForTheFormat(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		clock, period := newClock(blockTime.Add(time.Second)), atomic.Int64{}
		node, err := cl.open("a", func(o *shardgroup.Options) {
			o.Now, o.RetentionInterval = clock.now, time.Millisecond
			o.Periods = func() (retention.Periods, error) {
				return retention.Periods{Default: time.Duration(period.Load())}, nil
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		cl.foundWith(cl.inFirstFormat(node, 1))
		kept := func() {
			t.Helper()
			add(t, node, rangeMapSoon(t, node), testBlock(0, "anna", 1, 3))
			from := node.Sweeps()
			wait.For(t, "sweeps", func() bool { return node.Sweeps() >= from+2 })
		}
		kept()
		clock.advance(40 * 24 * time.Hour)
		period.Store(int64(24 * time.Hour))
		wait.For(t, "the removal", func() bool { return blocksLeft(t, node) == "" })
		if _, err := approve(t, node, false, &raftlogv1.RetentionApproval{Period: 1, Until: 1}); status.Code(err) != codes.Unavailable {
			t.Errorf("an approval in a cluster of format 1: %v", err)
		}

		wait.For(t, "the node to be registered with its build", func() bool {
			return cl.state().GetMap().GetNodes()[0].GetMaxFormat() == clusterv1.MaxFormat
		})
		period.Store(0)
		cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: clusterv1.SecondFormat}}})
		wait.For(t, "approvals to be known", func() bool {
			_, err := approve(t, node, false, &raftlogv1.RetentionApproval{Period: 1, Until: 1})
			return err == nil
		})
		kept()
		period.Store(int64(24 * time.Hour))
		wait.For(t, "the question", func() bool { return node.AwaitingApproval() == 1 })
		if left := blocksLeft(t, node); left != "anna" {
			t.Errorf("left: %s", left)
		}
	})
}
