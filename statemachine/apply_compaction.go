package statemachine

import (
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/proto"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// stale refuses a decision that was not made by the current leader.
func (u *update) stale(epoch uint64) *raftlogv1.Result {
	if epoch == u.header.leaderEpoch {
		return nil
	}
	return &raftlogv1.Result{
		Status:      raftlogv1.Result_STATUS_STALE_LEADER,
		Message:     fmt.Sprintf("stale leader: the decision was made in leader epoch %d, but the current epoch is %d", epoch, u.header.leaderEpoch),
		LeaderEpoch: u.header.leaderEpoch,
	}
}

// decideCompaction applies what the leader has decided in response to one poll from a compaction worker. The decision is
// applied as a whole, or refused if the state has changed since the decision was made.
func decideCompaction(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	decision, err := raftlogv1.DecodeDecision(command.GetPayload(), u.blocks)
	if err != nil {
		return results.Invalid(err), nil
	}
	if refused := u.stale(decision.GetLeaderEpoch()); refused != nil {
		return refused, nil
	}
	if decision.GetLastToken() != u.header.lastToken {
		return results.Conflict("stale decision: it expects the last fencing token to be %d, but the group's last token is %d",
			decision.GetLastToken(), u.header.lastToken), nil
	}
	if u.header.paused && len(decision.GetAssign())+len(decision.GetCreate()) > 0 {
		return results.Conflict("compaction is paused"), nil
	}
	tables, err := u.openCompaction()
	if err != nil {
		return nil, err
	}
	d := &decided{update: u, compaction: tables, seen: map[string]*raftlogv1.JobState{}}
	d.awaitsConfirmation = d.remembers && decision.GetAwaitConfirmation()
	if refused, err := d.check(decision); refused != nil || err != nil {
		return refused, err
	}
	if err := d.apply(decision); err != nil {
		return nil, err
	}
	if !d.remembers {
		return results.OK(), nil
	}
	return results.OK(), tables.replaced.Expire(u.header.logTime, expiredRowsPerJob*(1+len(decision.GetComplete())))
}

// expiredRowsPerJob limits the cleanup of the table that remembers which blocks compaction has replaced. A decision that completes n
// jobs deletes at most (n+1) * expiredRowsPerJob expired rows. A completed job usually adds only one row, so rows are deleted at least
// as fast as they are added.
const expiredRowsPerJob = 16

// decided holds the state of one compaction decision while it is checked and applied.
type decided struct {
	*update
	*compaction
	// awaitsConfirmation is true if a tombstone of a deleted tenant is kept after its job has completed, until its objects are
	// confirmed to be gone; see confirmDeletions.
	awaitsConfirmation bool
	// seen holds the jobs that the decision names, in their state before the decision.
	seen map[string]*raftlogv1.JobState
}

// check verifies all preconditions before anything changes. A failed precondition gives a refusal and not an error, because a correct
// decision can be outdated by the time it is applied.
func (d *decided) check(decision *raftlogv1.CompactionDecision) (*raftlogv1.Result, error) {
	for _, ref := range refs(decision) {
		if d.seen[ref.GetName()] != nil {
			return results.Invalid(fmt.Errorf("job %q appears twice in the decision", ref.GetName())), nil
		}
		state, err := d.jobs.Get(ref.GetName())
		if err != nil {
			return nil, err
		}
		if state == nil || state.GetRevision() != ref.GetRevision() {
			return results.Conflict("job %q has changed since the decision was made", ref.GetName()), nil
		}
		if err := d.decides(state.GetJob().GetTenant(), state.GetJob().GetShard()); err != nil {
			return results.Conflict("job %q: %s", ref.GetName(), err), nil
		}
		d.seen[ref.GetName()] = state
	}
	if err := checkTokens(decision, d.seen); err != nil {
		return results.Invalid(err), nil
	}
	for _, completion := range decision.GetComplete() {
		if err := d.checkCompletion(d.seen[completion.GetJob().GetName()], completion); err != nil {
			return results.Invalid(err), nil
		}
	}
	for _, release := range decision.GetRelease() {
		if err := sourcesOf(d.seen[release.GetJob().GetName()].GetJob()).giveBack(release.GetReturn()); err != nil {
			return results.Invalid(err), nil
		}
	}
	return d.checkCreate(decision.GetCreate())
}

func refs(decision *raftlogv1.CompactionDecision) []*raftlogv1.JobRef {
	var all []*raftlogv1.JobRef
	for _, lease := range slices.Concat(decision.GetRenew(), decision.GetAssign()) {
		all = append(all, lease.GetJob())
	}
	for _, completion := range decision.GetComplete() {
		all = append(all, completion.GetJob())
	}
	for _, failure := range decision.GetFail() {
		all = append(all, failure.GetJob())
	}
	for _, release := range decision.GetRelease() {
		all = append(all, release.GetJob())
	}
	return all
}

// checkTokens checks that fencing tokens only grow. A renewed lease must keep the job's token, and a new lease must have a higher
// token than any before.
func checkTokens(decision *raftlogv1.CompactionDecision, jobs map[string]*raftlogv1.JobState) error {
	for _, lease := range decision.GetRenew() {
		if state := jobs[lease.GetJob().GetName()]; !state.GetInProgress() || state.GetToken() != lease.GetToken() {
			return fmt.Errorf("job %q has no lease with fencing token %d", lease.GetJob().GetName(), lease.GetToken())
		}
	}
	last := decision.GetLastToken()
	for _, lease := range decision.GetAssign() {
		if lease.GetToken() <= last {
			return fmt.Errorf("fencing token %d is not greater than the previous token %d", lease.GetToken(), last)
		}
		last = lease.GetToken()
	}
	return nil
}

// checkCompletion checks that the replaced blocks are sources of the job, and that the results are valid blocks.
func (r rules) checkCompletion(state *raftlogv1.JobState, completion *raftlogv1.JobCompletion) error {
	job := state.GetJob()
	if !state.GetInProgress() || state.GetToken() != completion.GetToken() {
		return fmt.Errorf("job %q has no lease with fencing token %d", job.GetName(), completion.GetToken())
	}
	left := sourcesOf(job)
	if err := left.take(completion.GetSources()); err != nil {
		return err
	}
	if err := left.take(completion.GetMissing()); err != nil {
		return err
	}
	if (len(completion.GetBlocks()) > 0) != (len(completion.GetSources()) > 0) {
		return fmt.Errorf("job %q reports %d sources and %d result blocks: either both counts must be 0, or neither",
			job.GetName(), len(completion.GetSources()), len(completion.GetBlocks()))
	}
	type result struct{ tenant, id string }
	results := make(map[result]bool, len(completion.GetBlocks()))
	for _, block := range completion.GetBlocks() {
		if err := metastorev1.ValidateBlock(block); err != nil {
			return fmt.Errorf("job %q: %w", job.GetName(), err)
		}
		foreign := job.GetTenant() != "" && block.TenantName() != job.GetTenant()
		level := job.GetLevel() + 1
		if r.filters && len(job.GetFiltered()) > 0 && block.GetCompactionLevel() == job.GetLevel() {
			level--
		}
		if foreign || block.GetShard() != job.GetShard() || block.GetCompactionLevel() != level {
			return fmt.Errorf("job %q: result block %s (tenant %q, shard %d, level %d) does not match the job's tenant, shard or next level",
				job.GetName(), block.GetId(), block.TenantName(), block.GetShard(), block.GetCompactionLevel())
		}
		// Object paths include the tenant, so a block id has to be unique only within its tenant.
		name := result{block.TenantName(), block.GetId()}
		if results[name] || block.TenantName() == job.GetTenant() && slices.Contains(job.GetSources(), block.GetId()) {
			return fmt.Errorf("job %q: result block %s is listed twice, or is also a source", job.GetName(), block.GetId())
		}
		results[name] = true
	}
	return left.giveBack(completion.GetReturn())
}

// unclaimed holds those source blocks of a job that the decision has not yet listed as replaced, missing or returned.
type unclaimed struct {
	job  string
	left map[string]bool
}

func sourcesOf(job *raftlogv1.CompactionJob) unclaimed {
	u := unclaimed{job.GetName(), make(map[string]bool, len(job.GetSources()))}
	for _, id := range job.GetSources() {
		u.left[id] = true
	}
	return u
}

func (u unclaimed) take(ids []string) error {
	for _, id := range ids {
		if !u.left[id] {
			return fmt.Errorf("job %q: block %.64q is not one of its sources, or is listed twice", u.job, id)
		}
		delete(u.left, id)
	}
	return nil
}

// giveBack marks the source blocks in a job's returned batches as accounted for. Each batch must have an attempt count of at least
// 1, because only that count distinguishes a returned batch from normally queued blocks.
func (u unclaimed) giveBack(batches []*raftlogv1.BlockBatch) error {
	for _, batch := range batches {
		if batch.GetAttempts() == 0 || len(batch.GetBlocks()) == 0 {
			return fmt.Errorf("job %q returns a batch for retry with %d blocks and %d attempts: both counts must be at least 1",
				u.job, len(batch.GetBlocks()), batch.GetAttempts())
		}
		if err := u.take(batch.GetBlocks()); err != nil {
			return err
		}
	}
	return nil
}

// checkCreate checks that the sources and tombstones of new jobs are still waiting for a job, and that no two new jobs share one.
func (d *decided) checkCreate(created []*raftlogv1.CompactionJob) (*raftlogv1.Result, error) {
	type source struct {
		tenant string
		shard  uint32
		id     ulid.ULID
	}
	blocks := 0
	for _, job := range created {
		blocks += len(job.GetSources())
	}
	taken, sources := map[string]bool{}, make(map[source]bool, blocks)
	for _, job := range created {
		key := keyOf(job)
		if job.GetName() == "" || len(job.GetName()) > maxNameBytes || job.GetLevel() >= queue.Levels || len(job.GetSources())+len(job.GetTombstones()) == 0 {
			return results.Invalid(fmt.Errorf("job %.64q of level %d has an invalid name or level, or has neither sources nor tombstones",
				job.GetName(), job.GetLevel())), nil
		}
		existing, err := d.jobs.Get(job.GetName())
		if err != nil {
			return nil, err
		}
		if existing != nil || taken["job "+job.GetName()] {
			return results.Conflict("job %q already exists", job.GetName()), nil
		}
		if err := d.decides(job.GetTenant(), job.GetShard()); err != nil {
			return results.Conflict("new job %q: %s", job.GetName(), err), nil
		}
		taken["job "+job.GetName()] = true
		ids, err := parseIDs(job.GetSources())
		if err != nil {
			return results.Invalid(err), nil
		}
		waiting, err := d.waiting(key, ids, job)
		if err != nil {
			return nil, err
		}
		if !waiting {
			return results.Conflict("the sources of job %q are no longer queued", job.GetName()), nil
		}
		for _, id := range ids {
			if sources[source{key.Tenant, key.Shard, id}] {
				return results.Invalid(fmt.Errorf("block %s is in two jobs", id)), nil
			}
			sources[source{key.Tenant, key.Shard, id}] = true
		}
		for _, name := range job.GetTombstones() {
			held, err := d.tombstones.Get(name)
			if err != nil {
				return nil, err
			}
			if held == nil || held.Assigned() || taken["tombstone "+name] {
				return results.Conflict("tombstone %q is gone, or is already assigned to a job", name), nil
			}
			if err := d.decides(held.GetTenant(), held.GetShard()); err != nil {
				return results.Conflict("tombstone %q: %s", name, err), nil
			}
			taken["tombstone "+name] = true
		}
	}
	return nil, nil
}

// waiting reports whether a new job's sources are still queued, either individually or as a batch that a failed job has put back.
func (d *decided) waiting(key queue.Key, ids []ulid.ULID, job *raftlogv1.CompactionJob) (bool, error) {
	if job.GetAttempts() > 0 {
		if len(ids) == 0 {
			return false, nil
		}
		batch, err := d.queue.Batch(key, ids[0])
		return slices.Equal(batch.GetBlocks(), job.GetSources()), err
	}
	return d.allQueued(key, ids)
}

func keyOf(job *raftlogv1.CompactionJob) queue.Key {
	return queue.Key{Tenant: job.GetTenant(), Shard: job.GetShard(), Level: job.GetLevel()}
}

func parseIDs(texts []string) ([]ulid.ULID, error) {
	ids := make([]ulid.ULID, len(texts))
	for i, text := range texts {
		id, err := metastorev1.ParseID(text)
		if err != nil {
			return nil, err
		}
		ids[i] = id
	}
	return ids, nil
}

func (d *decided) apply(decision *raftlogv1.CompactionDecision) error {
	for _, lease := range decision.GetRenew() {
		if err := d.lease(lease); err != nil {
			return err
		}
	}
	for _, completion := range decision.GetComplete() {
		if err := d.complete(completion); err != nil {
			return fmt.Errorf("complete %q: %w", completion.GetJob().GetName(), err)
		}
	}
	for _, failure := range decision.GetFail() {
		if err := d.change(failure.GetJob(), func(state *raftlogv1.JobState) {
			state.InProgress, state.LeaseExpiresAt, state.Failures = false, 0, failure.GetFailures()
		}); err != nil {
			return err
		}
	}
	for _, release := range decision.GetRelease() {
		state := d.seen[release.GetJob().GetName()]
		if err := d.removeJob(state, release.GetReturn()); err != nil {
			return fmt.Errorf("release %q: %w", state.GetJob().GetName(), err)
		}
	}
	for _, lease := range decision.GetAssign() {
		if err := d.lease(lease); err != nil {
			return err
		}
		d.header.lastToken = lease.GetToken()
	}
	for _, job := range decision.GetCreate() {
		if err := d.create(job); err != nil {
			return fmt.Errorf("create %q: %w", job.GetName(), err)
		}
	}
	return nil
}

func (d *decided) lease(lease *raftlogv1.JobLease) error {
	return d.change(lease.GetJob(), func(state *raftlogv1.JobState) {
		state.InProgress, state.Token = true, lease.GetToken()
		state.LeaseExpiresAt, state.Failures = lease.GetExpiresAt(), lease.GetFailures()
	})
}

func (d *decided) change(ref *raftlogv1.JobRef, change func(*raftlogv1.JobState)) error {
	was := d.seen[ref.GetName()]
	is := proto.CloneOf(was)
	change(is)
	is.Revision = d.header.applied
	return d.jobs.Put(was, is)
}

func (d *decided) create(job *raftlogv1.CompactionJob) error {
	ids, err := parseIDs(job.GetSources())
	if err != nil {
		return err
	}
	if job.GetAttempts() > 0 {
		err = d.queue.TakeBatch(keyOf(job), ids[0])
	} else if job.GetLevel() < queue.Levels {
		err = d.dequeue(keyOf(job), ids)
	}
	if err != nil {
		return err
	}
	for _, name := range job.GetTombstones() {
		held, err := d.tombstones.Get(name)
		if err != nil {
			return err
		}
		if held == nil {
			// This same decision also stores a result block whose object the tombstone would have deleted, so the tombstone has
			// been dropped. Leaders avoid proposing such decisions, because replicas of older releases cannot apply them.
			continue
		}
		if err := d.tombstones.Carry(held, job.GetName()); err != nil {
			return err
		}
	}
	d.header.jobs++
	return d.jobs.Put(nil, &raftlogv1.JobState{Job: job, Revision: d.header.applied, CreatedAt: d.header.logTime})
}
