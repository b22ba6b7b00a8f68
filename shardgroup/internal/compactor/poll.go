package compactor

import (
	"cmp"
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

// polls serves the workers' polls of one group. Each decision depends on the state that the previous one produced, so the group makes
// one at a time. A decision covers all polls that have arrived during the previous one.
//
//	queue ─► turn ─► read the state, decide ─► nothing changes ─► confirm leadership ─► responses
//	                     ▲                └► propose: one entry ─► applied ───────────► responses
//	                     └────────────────────── refused ◄┘
type polls struct {
	group    *raft.Replica
	options  Options
	metrics  *metrics
	failures *failures
	log      *zap.Logger

	queue     pollQueue
	unclaimed unclaimed
	progress  progress
	// leadsSince is nil unless the replica leads.
	leadsSince atomic.Pointer[time.Time]
	// lastProposal is how long the last decision took to be applied. Only the holder of pollQueue.turn may access it.
	lastProposal time.Duration
	// counted is the last count of due jobs. Only the holder of pollQueue.turn may access it.
	counted dueCount
	// Only the holder of pollQueue.turn may access turns. waitingSince copies turns.WaitingSince for probes.
	turns        schedule.Turns
	waitingSince atomic.Int64
}

// errStale means that the state machine refused a decision because the state had changed.
var errStale = errors.New("the decision is outdated")

func (p *polls) poll(ctx context.Context, request *nodev1.PollCompactionRequest) (*nodev1.PollCompactionResponse, error) {
	if updates := len(request.GetPoll().GetStatusUpdates()); updates > maxPollUpdates {
		return nil, fmt.Errorf("%w: %d reports in a poll, at most %d are allowed: report fewer jobs at a time", fault.ErrBadRequest, updates, maxPollUpdates)
	}
	size := request.SizeVT()
	if size > MaxPollBytes {
		return nil, fmt.Errorf("%w: the poll has %d bytes, at most %d are allowed: report fewer results at a time", fault.ErrBadRequest, size, MaxPollBytes)
	}
	if p.group.Epoch() == 0 {
		return nil, groups.ErrNotLeading // fail early, before queueing for a decision
	}
	if isProbe(request) {
		return p.probe(request)
	}
	asked := schedule.FromPoll(request.GetPoll())
	asked.ReportsOnly = request.GetReportsOnly() && !request.GetAlsoFill()
	epoch, found := p.group.Epoch(), &metastorev1.PollCompactionJobsResponse{}
	if !asked.ReportsOnly && p.unclaimed.holdsJobs() {
		_ = p.group.Inspect(func(v statemachine.View) error { // the error can be ignored, because it fails the decision too
			found = p.unclaimed.take(asked.Capacity, p.stillValid(v))
			return nil
		})
		asked.Capacity -= uint32(len(found.GetCompactionJobs()))
	}
	w := newWaiter(ctx, request, asked)
	w.bytes = size
	err := p.queue.add(w)
	if err == nil {
		err = p.await(ctx, w)
	}
	if err != nil {
		p.unclaimed.keep(found, epoch)
		return nil, err
	}
	if request.GetAlsoFill() && !w.response.GetFilled() {
		p.unclaimed.keep(found, epoch) // routers ignore the jobs in a failed call, so keep them for later polls
	} else {
		addJobs(w.response.GetPoll(), found)
	}
	if w.second != nil {
		p.addSecond(w)
	}
	if err := ctx.Err(); err != nil {
		p.unclaimed.keep(w.response.GetPoll(), epoch)
		return nil, err
	}
	return w.response, nil
}

// await waits for the decision on a queued poll. If the context ends first, any jobs assigned to the poll are kept for later polls.
func (p *polls) await(ctx context.Context, w *waiter) error {
	return p.queue.await(ctx, w, p.serve, func() { p.unclaimed.keep(w.response.GetPoll(), w.epoch) })
}

// addSecond waits for the follow-up decision that queueSeconds requested for a poll, and adds its jobs to the poll's response. It stops waiting before the
// caller's deadline, so that the response of the first decision arrives even if the second proposal hangs.
func (p *polls) addSecond(w *waiter) {
	ctx := w.ctx
	if deadline, limited := ctx.Deadline(); limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-assignWithin))
		defer cancel()
	}
	if err := p.await(ctx, w.second); err != nil {
		p.log.Debug("assigning new compaction jobs failed, will try again at the next poll", zap.Error(err))
		return
	}
	addJobs(w.response.GetPoll(), w.second.response.GetPoll())
	w.response.Due, w.response.Backlog = w.second.response.GetDue(), w.second.response.GetBacklog()
}

// serve sets the response or the error of each poll. It continues even if the callers give up, so that it learns which jobs it has assigned.
func (p *polls) serve(batch []*waiter) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(batch[0].ctx), p.group.Stretch(2*raft.ProposalTimeout))
	defer cancel()
	d, err := p.carryOut(ctx, batch)
	if errors.Is(err, fault.ErrRefused) && len(batch) > 1 {
		// One poll may have made the decision invalid, which must not stop the other workers.
		for i := range batch {
			p.serve(batch[i : i+1])
		}
		return
	}
	for _, w := range batch {
		w.err = cmp.Or(w.err, err)
	}
	if err != nil {
		return
	}
	p.addRemainingWork(d)
	p.queueSeconds(d)
}

// carryOut makes one decision for a batch of polls and applies it. It decides again if the state machine refuses the decision as outdated. An error that
// concerns only one poll is stored in that poll's waiter.
func (p *polls) carryOut(ctx context.Context, batch []*waiter) (decision, error) {
	var err error
	for range maxDecisions {
		var d decision
		d, err = p.once(ctx, batch)
		if !errors.Is(err, errStale) {
			return d, err
		}
		p.metrics.decisions.WithLabelValues("refused").Inc()
		p.log.Debug("a compaction decision was refused, planning again", zap.Error(err))
	}
	p.log.Warn("every compaction decision for a poll was refused", zap.Int("times", maxDecisions), zap.Error(err))
	return decision{}, fmt.Errorf("%w: all %d decisions for the poll were refused: %w", fault.ErrNotReady, maxDecisions, err)
}

// queueSeconds queues the polls for a second decision, which fills their remaining slots with the jobs that the first one created. That is needed because a
// decision cannot assign the jobs that it creates.
func (p *polls) queueSeconds(first decision) {
	for i, w := range first.polls {
		left := min(first.shares[i].Slots, p.options.Config.PollJobsMax) - len(first.shares[i].Assign)
		// The reports of other polls may have kept the first decision from filling any slots.
		wanted := len(first.Create) > 0 && !w.asked.ReportsOnly || !first.filled && !w.request.GetReportsOnly()
		if w.request.GetAssignCreated() && left > 0 && wanted && w.ctx.Err() == nil {
			w.second = newWaiter(w.ctx, &nodev1.PollCompactionRequest{CountDue: w.request.GetCountDue()}, schedule.Request{Capacity: uint32(left)})
			p.queue.addFirst(w.second)
			p.counted = dueCount{}
		}
	}
}

// decision is the result of planning polls, with the leader epoch in which it was planned.
type decision struct {
	schedule.Decision
	epoch uint64
	// polls are the polls that have not failed, and shares has the part of the decision for each of them.
	polls  []*waiter
	shares []schedule.Decision
	filled bool
}

// once decides polls and applies the decision. errStale means that the caller should try again.
func (p *polls) once(ctx context.Context, batch []*waiter) (decision, error) {
	if err := ctx.Err(); err != nil {
		return decision{}, err
	}
	d, err := p.decide(batch)
	if err != nil || len(d.polls) == 0 {
		return decision{}, err
	}
	if d.Empty() {
		// Confirm the leadership first. A deposed leader does not know the jobs that its successor has assigned, and its response
		// would make the worker discard the results of those jobs.
		if len(d.Reports) > 0 {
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
	p.noteFailures(d.Decision)
	p.noteLeftOut(d.Complete, p.removeEmptySegments(ctx, d.Complete))
	return d, nil
}

// tooLateToAssign reports whether the caller is likely to time out before a decision is applied. If that happened, a job would be
// assigned without the worker knowing. The job would sit idle until its lease expires, which counts as a failure of the job.
func (p *polls) tooLateToAssign(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	return limited && time.Until(deadline) < min(max(assignWithin, 2*p.lastProposal), assignWithinMax)
}

// decide plans polls from the replica's current state, and sets their responses.
func (p *polls) decide(batch []*waiter) (d decision, err error) {
	// The leader epoch is non-zero only after this replica has applied the entry with which it claimed the leadership. By then it has
	// also applied all decisions of earlier leaders.
	epoch := p.group.Epoch()
	if epoch == 0 {
		return d, groups.ErrNotLeading
	}
	started := time.Now()
	err = p.group.Inspect(func(v statemachine.View) (err error) {
		if v.LeaderEpoch != epoch {
			return groups.ErrNotLeading
		}
		for _, w := range batch {
			w.err = cmp.Or(w.err, w.ctx.Err(), OwnsJobs(v, w.asked.Updates))
			// If the deadline is too close to assign jobs, still process the worker's reports.
			w.asked.ReportsOnly = w.asked.ReportsOnly || len(w.asked.Updates) > 0 && p.tooLateToAssign(w.ctx)
		}
		if d, err = p.plan(v, batch); err != nil {
			return err
		}
		lag := int64(p.options.Clock.Lag())
		for i, w := range d.polls {
			if w.response.Poll, err = d.shares[i].Answer(planview.Of(v).WorkerJob); err != nil {
				return err
			}
			for _, assignment := range w.response.GetPoll().GetAssignments() {
				assignment.LeaseExpiresAt += lag // convert log time to wall-clock time, which workers use
			}
			w.epoch = epoch
			w.response.Freed = uint32(d.shares[i].Slots - int(min(w.asked.Capacity, math.MaxInt32/2)))
			w.response.Filled = d.filled && !w.asked.ReportsOnly && w.request.GetAlsoFill()
		}
		return nil
	})
	d.epoch = epoch
	if err == nil {
		p.metrics.planning.Observe(time.Since(started).Seconds())
	}
	return d, err
}

// plan decides the polls that have not failed. A poll fails if its deadline is too close to receive its jobs; the others are then decided again.
func (p *polls) plan(v statemachine.View, batch []*waiter) (decision, error) {
	view, config, now := planview.Of(v), p.rules(), p.group.LogTime(v)
	config.Paused = config.Paused || v.Paused
	config.Spare = batch[0].request.GetSpare()
	config.Turns = &p.turns
	defer func() { p.waitingSince.Store(int64(p.turns.WaitingSince())) }()
	for {
		var asked []schedule.Request
		var polls []*waiter
		for _, w := range batch {
			if w.err == nil {
				asked, polls = append(asked, w.asked), append(polls, w)
			}
		}
		d, err := decidePolls(view, config, now, asked)
		if err != nil {
			return d, err
		}
		d.polls = polls
		late := func(i int) bool { return !asked[i].ReportsOnly && p.tooLateToAssign(polls[i].ctx) }
		again := false
		for i := range polls {
			again = again || len(d.shares[i].Assign) > 0 && late(i)
		}
		if !again {
			return d, nil
		}
		for i, w := range polls {
			if late(i) {
				w.err = fmt.Errorf("%w: too little time is left before the poll's deadline to hand out jobs", context.DeadlineExceeded)
			}
		}
	}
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

// rules returns the compaction settings for the next decision, with the restrictions of guarded. Workers also get no
// tombstones while a deletion lacks its record in the bucket, unless the record lacks room.
func (p *polls) rules() schedule.Config {
	config := p.guarded(p.options.config())
	if !p.options.Deletions.Recorded(p.group.GroupID) {
		config.Compaction.TombstonesMax = 0
	}
	return config
}

// guarded restricts the compaction rules when deleting data would be unsafe. Workers get no tombstones while the bucket may belong to another cluster. They
// also get none while the node's clock is untrusted, so that data that expired by mistake can still be restored. While `skerry mirror` runs or a restore is in
// progress, workers get no jobs either, even if an operator has resumed compaction. The same holds after a start, until
// the node has ruled out a rollback of its disk.
func (p *polls) guarded(config schedule.Config) schedule.Config {
	var led time.Duration
	if since := p.leadsSince.Load(); since != nil {
		led = time.Since(*since)
	}
	behind := p.options.Bucket.Unverified(led) || p.options.Bucket.Outdated() || p.options.Cluster.Restoring()
	config.Paused = config.Paused || p.options.Bucket.Mirrored() || behind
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
		p.options.Bucket.Changed()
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
