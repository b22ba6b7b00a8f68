package compactor

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// maxWaitingPolls limits the polls of one group that wait for their turn; further polls are refused. A poll takes a few
	// milliseconds, so a full queue drains before the workers time out.
	maxWaitingPolls = 512
	// maxPollUpdates limits the number of job reports in a poll, and MaxPollBytes the poll's size, because a poll must fit into one
	// Raft entry. A worker typically reports a few dozen jobs, with a few kilobytes of metadata for each result.
	maxPollUpdates = 16 << 10
	MaxPollBytes   = 64 << 20
	// maxDecisions is how many times the state machine may refuse a poll's decision before the poll fails.
	maxDecisions = 4
	// Jobs are assigned only if at least assignWithin remains until the caller's deadline. In a busy group this minimum rises to twice
	// the duration of the last proposal, but never above assignWithinMax. Whenever a router makes a new offer of a worker's free
	// slots, it gives the group at least assignWithinMax to respond.
	assignWithin, assignWithinMax = 300 * time.Millisecond, time.Second
)

// polls serves the workers' polls of one group. Polls are decided one at a time, because each decision depends on the state that the
// previous decision produced.
//
//	turn ─► read the state, decide ─► nothing changes ─► confirm leadership ─► answer
//	             ▲                └► propose: one entry ─► applied ───────────► answer
//	             └────────────────────── refused ◄┘
type polls struct {
	group    *raft.Replica
	options  Options
	metrics  *metrics
	failures *failures
	log      *zap.Logger

	turn    chan struct{} // holds a value while a poll is being decided
	waiting atomic.Int64
	// lastProposal is how long the last decision took to be applied. Only the poll that has the turn may access it.
	lastProposal time.Duration
	// counted is the last count of due jobs. Only the poll that has the turn may access it.
	counted dueCount
}

// errStale means that the state machine refused a decision because the state had changed.
var errStale = errors.New("the decision is outdated")

func (p *polls) poll(ctx context.Context, request *nodev1.PollCompactionRequest) (*nodev1.PollCompactionResponse, error) {
	if updates := len(request.GetPoll().GetStatusUpdates()); updates > maxPollUpdates {
		return nil, fmt.Errorf("%w: %d reports in a poll, at most %d are allowed: report fewer jobs at a time", fault.ErrBadRequest, updates, maxPollUpdates)
	}
	if size := request.SizeVT(); size > MaxPollBytes {
		return nil, fmt.Errorf("%w: the poll has %d bytes, at most %d are allowed: report fewer results at a time", fault.ErrBadRequest, size, MaxPollBytes)
	}
	if p.group.Epoch() == 0 {
		return nil, groups.ErrNotLeading // fail early, before waiting for the turn
	}
	if isProbe(request) {
		return p.probe(request)
	}
	if err := p.enter(ctx); err != nil {
		return nil, err
	}
	defer p.leave()
	asked := schedule.FromPoll(request.GetPoll())
	asked.ReportsOnly = request.GetReportsOnly() && !request.GetAlsoFill()
	d, err := p.carryOut(ctx, asked)
	if err != nil {
		return nil, err
	}
	if request.GetAssignCreated() {
		p.assignCreated(ctx, d)
	}
	d.response.Filled = d.response.Filled && request.GetAlsoFill()
	p.addRemainingWork(request, d)
	return d.response, nil
}

// carryOut decides a poll and applies the decision, and decides again if the state machine refuses it.
func (p *polls) carryOut(ctx context.Context, asked schedule.Request) (decision, error) {
	var err error
	for range maxDecisions {
		var d decision
		d, err = p.once(ctx, asked)
		if !errors.Is(err, errStale) {
			return d, err
		}
		p.metrics.decisions.WithLabelValues("refused").Inc()
		p.log.Debug("a compaction decision was refused, planning again", zap.Error(err))
	}
	p.log.Warn("every compaction decision for a poll was refused", zap.Int("times", maxDecisions), zap.Error(err))
	return decision{}, fmt.Errorf("%w: all %d decisions for the poll were refused: %w", fault.ErrNotReady, maxDecisions, err)
}

// assignCreated fills the worker's remaining slots with the jobs that the first decision created, and adds them to the response. That
// needs a second decision, because a decision cannot assign the jobs that it creates. If the second decision fails, the first response
// is still valid.
func (p *polls) assignCreated(ctx context.Context, first decision) {
	left := min(first.Slots, p.options.Config.PollJobsMax) - len(first.Assign)
	if left <= 0 || len(first.Create) == 0 {
		return
	}
	if deadline, limited := ctx.Deadline(); limited {
		// Stop before the caller's deadline, so that the response with the first decision arrives even if the second proposal hangs.
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-assignWithin))
		defer cancel()
	}
	second, err := p.carryOut(ctx, schedule.Request{Capacity: uint32(left)})
	if err != nil {
		p.log.Debug("assigning new compaction jobs failed, will try again at the next poll", zap.Error(err))
		return
	}
	jobs, more := first.response.GetPoll(), second.response.GetPoll()
	jobs.CompactionJobs = append(jobs.CompactionJobs, more.GetCompactionJobs()...)
	jobs.Assignments = append(jobs.Assignments, more.GetAssignments()...)
}

// enter waits for the poll's turn. If it returns nil, the caller must call leave.
func (p *polls) enter(ctx context.Context) error {
	if p.waiting.Add(1) > maxWaitingPolls {
		p.waiting.Add(-1)
		return fmt.Errorf("%w: %d polls are already waiting: run fewer workers, or increase their poll interval", fault.ErrOverloaded, maxWaitingPolls)
	}
	defer p.waiting.Add(-1)
	select {
	case p.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *polls) leave() { <-p.turn }

// decision is the result of planning one poll, with the leader epoch in which it was planned.
type decision struct {
	schedule.Decision
	epoch    uint64
	response *nodev1.PollCompactionResponse
}

// once decides a poll and applies the decision. errStale means that the caller should try again.
func (p *polls) once(ctx context.Context, asked schedule.Request) (decision, error) {
	if err := ctx.Err(); err != nil {
		return decision{}, err
	}
	// If the deadline is too close to assign jobs, still process the worker's reports.
	asked.ReportsOnly = asked.ReportsOnly || len(asked.Updates) > 0 && p.tooLateToAssign(ctx)
	d, err := p.decide(asked)
	if err != nil {
		return decision{}, err
	}
	if len(d.Assign) > 0 && p.tooLateToAssign(ctx) {
		return decision{}, fmt.Errorf("%w: too little time is left before the poll's deadline to hand out jobs", context.DeadlineExceeded)
	}
	if d.Empty() {
		// Confirm the leadership first. A deposed leader does not know the jobs that its successor has assigned, and its response
		// would make the worker discard the results of those jobs.
		if len(asked.Updates) > 0 {
			if err := p.confirm(ctx, d.epoch); err != nil {
				return decision{}, err
			}
		}
		p.metrics.decisions.WithLabelValues("empty").Inc()
		p.metrics.reported(d.Decision)
		return d, nil
	}
	proposed := time.Now()
	err = p.propose(ctx, d)
	p.lastProposal = time.Since(proposed)
	if len(d.Complete) > 0 { // even after an error, because the decision may still have been applied
		p.options.Relays.Wake(p.group.GroupID)
	}
	if err != nil {
		return decision{}, err
	}
	p.metrics.decisions.WithLabelValues("applied").Inc()
	p.metrics.reported(d.Decision)
	p.metrics.carriedOut(d.Decision)
	p.failures.note(d.Decision)
	p.removeEmptySegments(ctx, d.Complete)
	return d, nil
}

// tooLateToAssign reports whether the caller is likely to time out before a decision is applied. If that happened, a job would be
// assigned without the worker knowing. The job would sit idle until its lease expires, which counts as a failure of the job.
func (p *polls) tooLateToAssign(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	return limited && time.Until(deadline) < min(max(assignWithin, 2*p.lastProposal), assignWithinMax)
}

// decide plans a poll from the replica's current state.
func (p *polls) decide(asked schedule.Request) (decision, error) {
	// The leader epoch is non-zero only after this replica has applied the entry with which it claimed the leadership. By then it has
	// also applied all decisions of earlier leaders.
	d := decision{epoch: p.group.Epoch(), response: &nodev1.PollCompactionResponse{}}
	if d.epoch == 0 {
		return d, groups.ErrNotLeading
	}
	started := time.Now()
	err := p.group.Inspect(func(v statemachine.View) error {
		if v.LeaderEpoch != d.epoch {
			return groups.ErrNotLeading
		}
		if err := OwnsJobs(v, asked.Updates); err != nil {
			return err
		}
		view, config := planview.Of(v), p.rules()
		config.Paused = config.Paused || v.Paused
		var err error
		if d.Decision, d.response.Filled, err = decidePoll(view, config, p.group.LogTime(v), asked); err != nil {
			return err
		}
		d.response.Poll, err = d.Answer(view.WorkerJob)
		return err
	})
	if err != nil {
		return d, err
	}
	if assignments := d.response.GetPoll().GetAssignments(); len(assignments) > 0 {
		lag := int64(p.options.Clock.Lag()) // convert log time to wall-clock time, which workers use
		for _, assignment := range assignments {
			assignment.LeaseExpiresAt += lag
		}
	}
	p.metrics.planning.Observe(time.Since(started).Seconds())
	d.response.Freed = uint32(d.Slots - int(min(asked.Capacity, math.MaxInt32/2)))
	return d, nil
}

// OwnsJobs returns a routing error if a poll reports on a job whose range the group does not own. Treating such a job as unknown would
// make the worker discard its results. Names that are not valid job names are ignored.
func OwnsJobs(v statemachine.View, updates []schedule.Update) error {
	for _, update := range updates {
		tenant, shard, _, err := metastorev1.ParseJobName(update.Name)
		if err != nil {
			continue
		}
		if refusal := v.Owns(clusterv1.BlockPoint(tenant, shard)); refusal != nil {
			return &statemachine.RouteRefusal{Detail: refusal}
		}
	}
	return nil
}

// rules returns the rules of the next decision.
func (p *polls) rules() schedule.Config { return p.guarded(p.options.config()) }

// guarded restricts the compaction rules when deleting data would be unsafe. Workers get no tombstones while the bucket may belong to
// another cluster. They also get none while the node's clock is untrusted, so that data that expired by mistake can still be restored.
// While a mirror runs or a restore is open, workers get no jobs either, even if an operator has resumed compaction.
func (p *polls) guarded(config schedule.Config) schedule.Config {
	config.Paused = config.Paused || p.options.Bucket.Mirrored() || p.options.Cluster.Restoring()
	if _, err := p.options.Clock.Trusted(); err != nil || !p.options.Bucket.Allows() {
		config.Compaction.TombstonesMax = 0
	}
	return config
}

// confirm checks that no other leader had claimed the group when the call started.
func (p *polls) confirm(ctx context.Context, epoch uint64) error {
	leads, err := p.options.Groups.StillLeads(ctx, p.group, epoch)
	if err == nil && !leads {
		return fmt.Errorf("%w: another leader has taken over the group", errStale)
	}
	return err
}

func (p *polls) propose(ctx context.Context, d decision) error {
	decision := CompactionDecision(d.epoch, d.Decision)
	decision.AwaitConfirmation = len(d.Complete) > 0 && p.options.Deletions.Confirms()
	kind := statemachine.KindIn(p.options.Cluster.DataFormat(), raftlogv1.Kind_KIND_DECIDE_COMPACTION)
	result, err := p.options.Groups.Propose(ctx, p.group, groups.Command{Kind: kind, Payload: decision})
	if result == nil {
		p.metrics.decisions.WithLabelValues("failed").Inc()
		return err
	}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK:
		return nil
	case raftlogv1.Result_STATUS_CONFLICT, raftlogv1.Result_STATUS_STALE_LEADER:
		return fmt.Errorf("%w: %s", errStale, result.GetMessage())
	default:
		// The planner and the state machine disagree about what is valid.
		p.metrics.decisions.WithLabelValues("invalid").Inc()
		p.log.Error("a compaction decision is invalid: report this as a bug",
			zap.Stringer("status", result.GetStatus()), zap.String("message", result.GetMessage()))
		return fmt.Errorf("%w: %s: %s", fault.ErrRefused, result.GetStatus(), result.GetMessage())
	}
}
