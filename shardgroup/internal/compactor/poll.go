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

// Bounds of polls.
const (
	// Polls of one group that wait for their turn; more are refused. Some
	// milliseconds each, they are done before workers give up waiting.
	maxWaitingPolls = 512
	// Reports in a poll, and bytes of it. Workers report what they hold, some tens
	// of jobs, with a few kilobytes of metadata for each result.
	maxPollUpdates = 16 << 10
	MaxPollBytes   = 64 << 20
	// Decisions of one poll that may be refused before it fails.
	maxDecisions = 4
	// Jobs are handed out only if the caller waits for at least assignWithin. A busy group requires more, but no more
	// than assignWithinMax, which a new offer always has.
	assignWithin, assignWithinMax = 300 * time.Millisecond, time.Second
)

// polls decides what workers ask of a group: one after the other, since each
// decision stands on the state that the one before made.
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

	turn    chan struct{} // full while a poll is decided
	waiting atomic.Int64
	// How long the last decision took to be applied. The poll that has the turn owns it.
	lastProposal time.Duration
}

// errStale means that a decision was refused, since the state had changed.
var errStale = errors.New("the decision came too late")

func (p *polls) poll(ctx context.Context, request *nodev1.PollCompactionRequest) (*nodev1.PollCompactionResponse, error) {
	if updates := len(request.GetPoll().GetStatusUpdates()); updates > maxPollUpdates {
		return nil, fmt.Errorf("%w: %d reports in a poll, at most %d are allowed: report fewer jobs at a time", fault.ErrBadRequest, updates, maxPollUpdates)
	}
	if size := request.SizeVT(); size > MaxPollBytes {
		return nil, fmt.Errorf("%w: the poll has %d bytes, at most %d are allowed: report fewer results at a time", fault.ErrBadRequest, size, MaxPollBytes)
	}
	if p.group.Epoch() == 0 {
		return nil, groups.ErrNotLeading // before it waits for its turn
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
	// The remaining work is only a hint, and the worker must get its jobs even without it.
	if err := p.group.Inspect(func(v statemachine.View) error { return p.describe(v, request, d.response) }); err != nil {
		p.log.Debug("counting the remaining work failed", zap.Error(err))
	}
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
		p.log.Debug("a decision was refused, deciding anew", zap.Error(err))
	}
	p.log.Warn("a poll was decided again and again, and always refused", zap.Int("times", maxDecisions), zap.Error(err))
	return decision{}, fmt.Errorf("%w: decided %d times, always too late: %w", fault.ErrNotReady, maxDecisions, err)
}

// assignCreated fills the slots that a decision left with the jobs that it created, and adds them to its response. A
// decision cannot assign its own jobs, so this takes a second one. If that fails, the first response is still valid.
func (p *polls) assignCreated(ctx context.Context, first decision) {
	left := min(first.Slots, p.options.Config.PollJobsMax) - len(first.Assign)
	if left <= 0 || len(first.Create) == 0 {
		return
	}
	if deadline, limited := ctx.Deadline(); limited {
		// The first response must reach the caller even if the second proposal hangs.
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-assignWithin))
		defer cancel()
	}
	second, err := p.carryOut(ctx, schedule.Request{Capacity: uint32(left)})
	if err != nil {
		p.log.Debug("assigning new jobs failed, they wait for the next poll", zap.Error(err))
		return
	}
	jobs, more := first.response.GetPoll(), second.response.GetPoll()
	jobs.CompactionJobs = append(jobs.CompactionJobs, more.GetCompactionJobs()...)
	jobs.Assignments = append(jobs.Assignments, more.GetAssignments()...)
}

// enter waits for the poll's turn; it must be followed by leave if it returns
// nil.
func (p *polls) enter(ctx context.Context) error {
	if p.waiting.Add(1) > maxWaitingPolls {
		p.waiting.Add(-1)
		return fmt.Errorf("%w: %d polls wait: run fewer workers, or let them poll less often", fault.ErrOverloaded, maxWaitingPolls)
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

// decision is what one poll does, under the epoch that it was decided in.
type decision struct {
	schedule.Decision
	epoch    uint64
	response *nodev1.PollCompactionResponse
}

// once decides a poll and carries it out. errStale asks for another attempt.
func (p *polls) once(ctx context.Context, asked schedule.Request) (decision, error) {
	if err := ctx.Err(); err != nil {
		return decision{}, err
	}
	// Reports are worth taking even if the response comes late.
	asked.ReportsOnly = asked.ReportsOnly || len(asked.Updates) > 0 && p.tooLateToAssign(ctx)
	d, err := p.decide(asked)
	if err != nil {
		return decision{}, err
	}
	if len(d.Assign) > 0 && p.tooLateToAssign(ctx) {
		return decision{}, fmt.Errorf("%w: too little time is left to hand out jobs", context.DeadlineExceeded)
	}
	if d.Empty() {
		// A deposed leader knows nothing of jobs that were handed out since, and would
		// tell their owners that they may forget them.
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
	if len(d.Complete) > 0 { // even if it is not known whether it was applied
		p.options.Relays.Wake(p.group.GroupID)
	}
	if err != nil {
		return decision{}, err
	}
	p.metrics.decisions.WithLabelValues("applied").Inc()
	p.metrics.reported(d.Decision)
	p.metrics.carriedOut(d.Decision)
	p.failures.note(d.Decision)
	p.removeHollow(ctx, d.Complete)
	return d, nil
}

// tooLateToAssign reports whether the caller is likely to be gone before a decision is applied. A job whose assignment
// nobody receives waits for the end of its lease, and that counts as a failure of the job.
func (p *polls) tooLateToAssign(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	return limited && time.Until(deadline) < min(max(assignWithin, 2*p.lastProposal), assignWithinMax)
}

// decide reads the replica's state and decides on it.
func (p *polls) decide(asked schedule.Request) (decision, error) {
	// The epoch is known only once its claim was applied here, with all that earlier
	// leaders decided.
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
		lag := int64(p.options.Clock.Lag()) // workers know only the wall clock
		for _, assignment := range assignments {
			assignment.LeaseExpiresAt += lag
		}
	}
	p.metrics.planning.Observe(time.Since(started).Seconds())
	d.response.Freed = uint32(d.Slots - int(min(asked.Capacity, math.MaxInt32/2)))
	return d, nil
}

// OwnsJobs refuses a poll with reports about jobs of ranges that the group does
// not own: to call them unknown would make the worker forget its results. What
// is no job's name belongs nowhere.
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

// guarded has rules hand out no tombstones while the node's clock is in doubt, so that what it expired can still be
// undone, nor while the bucket may be another cluster's. During a mirror they hand out no jobs either, even if an operator
// has resumed compaction.
func (p *polls) guarded(config schedule.Config) schedule.Config {
	config.Paused = config.Paused || p.options.Bucket.Mirrored()
	if _, err := p.options.Clock.Trusted(); err != nil || !p.options.Bucket.Allows() {
		config.Compaction.TombstonesMax = 0
	}
	return config
}

// confirm demands that no other leader decided anything before the call.
func (p *polls) confirm(ctx context.Context, epoch uint64) error {
	leads, err := p.options.Groups.StillLeads(ctx, p.group, epoch)
	if err == nil && !leads {
		return fmt.Errorf("%w: another leader has claimed the group", errStale)
	}
	return err
}

func (p *polls) propose(ctx context.Context, d decision) error {
	decision := CompactionDecision(d.epoch, d.Decision)
	decision.AwaitConfirmation = len(d.Complete) > 0 && p.options.Deletions.Confirms()
	kind := raftlogv1.Kind_KIND_DECIDE_COMPACTION
	switch {
	case p.options.Cluster.Supports(clusterv1.FeatureBundledTransfers):
		kind = raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION
	case p.options.Cluster.Supports(clusterv1.FeatureReplacedBlocks):
		kind = raftlogv1.Kind_KIND_DECIDE_REMEMBERING_COMPACTION
	case p.options.Cluster.Supports(clusterv1.FeaturePackedTransfers):
		kind = raftlogv1.Kind_KIND_DECIDE_PACKED_COMPACTION
	}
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
		p.log.Error("a decision about compaction is not valid, report this", zap.Stringer("status", result.GetStatus()), zap.String("message", result.GetMessage()))
		return fmt.Errorf("%w: %s: %s", fault.ErrRefused, result.GetStatus(), result.GetMessage())
	}
}
