package scanner

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/jobs"
)

const (
	// jobsMax limits a group's merges that wait or run. A tenant gets no more of them than stay free, so the next tenant
	// finds room (invariant room-is-left).
	jobsMax = 256
	// triesMax is how often a leader creates the same job.
	triesMax = 2
	// rowsPerPass limits the index shards and blocks that a pass reads, so that a new leader's search does not slow queries.
	rowsPerPass = 20_000
	// After a scan, a partition rests for one pass for each rowsPerRest rows, so that a trickle of late blocks costs little.
	rowsPerRest = 500
	// A partition that changes in every pass, as during an import, is counted only once in fillingMax passes, which is 5 minutes.
	fillingMax = 60
)

// conditions are the facts from outside the group on which a pass depends.
type conditions struct {
	now     time.Time
	periods retention.Periods
	bounds  bounds
	format  uint32
	// enabled is the operator's setting. held means that no job may be created for now.
	enabled, held bool
	// retries changes when an operator wants failed merges tried again.
	retries uint64
}

// bounds holds the settings job-bytes and merge-dataset-bytes. Each may be 0.
type bounds struct {
	job, dataset uint64
}

// search is a leader's memory of one group. It scans a partition only if that has changed, or has blocks that wait for
// a job (invariant settled-partitions-are-not-read).
type search struct {
	group interface {
		Inspect(func(statemachine.View) error) error
	}
	propose func(groups.Command) (*raftlogv1.Result, error)

	conditions
	// applied and ranges are those of the group at the last pass.
	applied    uint64
	ranges     []*clusterv1.Range
	partitions map[uint64]*partition // by their start, in Unix seconds
	// room and rows are the jobs that the pass may still create, and the rows that it may still read.
	room, rows int
	// jobs counts the merges of each tenant.
	jobs map[string]int
	// hindrance says why no merge can run, or is "". lastRan is when a merge last ran, or none waited for a worker.
	hindrance string
	lastRan   time.Time
	saved     *raftlogv1.MergeSavings
}

func (s *search) hasRoom(tenant string) bool { return s.jobs[tenant] < s.room }

// partition is what a leader knows about a partition, for all tenants together.
type partition struct {
	// last is the last complete scan, and current is the one in progress. Each may be nil.
	last, current *scan
	// changed means that the last scan is outdated, and busy that the partition has jobs.
	changed, busy bool
	rest          int
	// filling counts the last passes that have all found it changed, since its last scan.
	filling int
	// moved has the moves since the last scan. Only their tenants are scanned again (invariant moves-read-only-what-moves).
	moved []*statemachine.Moved
	// tries counts how often each job was created.
	tries map[string]int
}

func (p *partition) fills() bool { return p.filling > 1 && p.filling < fillingMax }

// scan counts the blocks of a partition that are not merged. It may take many passes.
type scan struct {
	// creates means that the scan also creates the jobs, and so advances only as they are done.
	creates bool
	// afterChange means that the partition had changed before the scan.
	afterChange bool
	// partial means that the scan has started with the figures of the last one, and reads only the tenants in left.
	partial bool
	left    []string
	// expires is the time at which a plan of the scan may change although its blocks do not, or 0.
	expires planner.Time
	// from is the last Raft entry before the scan.
	from  uint64
	after index.ShardKey
	rows  int
	// unmerged collects the figures, which a finished scan has in counts.
	unmerged unmerged
	counts
	usage
	// tenants lists those whose blocks wait. Of jobsMax tenants one has room if the group has, so no more are listed.
	tenants []string
	// skipped means that the scan did not read the blocks of a tenant without room.
	skipped bool
	// passing means that the counts are of no use to another leader.
	passing bool
}

// resume makes a new scan partial: it takes the figures of the last scan, without those of the moved tenants.
func (s *scan) resume(last *scan, moves []*statemachine.Moved) (err error) {
	moved := func(tenant string) bool {
		return slices.ContainsFunc(moves, func(m *statemachine.Moved) bool { return m.Has(tenant) })
	}
	for _, m := range moves {
		s.left = append(s.left, m.Present...)
	}
	slices.Sort(s.left)
	s.left = slices.Compact(s.left)
	s.partial, s.expires, s.rows, s.passing = true, last.expires, last.rows, last.passing
	if s.sizes, err = statemachine.DecodeSizes(last.encodedSizes); err != nil {
		return err
	}
	s.sizes.Drop(moved)
	s.unmerged, err = last.decode()
	s.unmerged = slices.DeleteFunc(s.unmerged, func(t *nodev1.TenantMerging) bool { return moved(t.Tenant) })
	s.tenants = slices.DeleteFunc(slices.Clone(last.tenants), moved)
	for _, t := range s.unmerged {
		if len(last.tenants) == jobsMax && t.BlocksWaiting > 0 { // A full list may have left out tenants.
			s.note(t.Tenant)
		}
	}
	return err
}

func (s *scan) expired(now time.Time) bool {
	return s.expires != 0 && now.UnixNano() >= int64(s.expires)
}

func (s *scan) note(tenant string) {
	if len(s.tenants) < jobsMax && !slices.Contains(s.tenants, tenant) {
		s.tenants = append(s.tenants, tenant)
	}
}

func endOf(start uint64) time.Time { return time.Unix(int64(start+index.PartitionSeconds), 0) }

// pass continues the search, newest partition first, because recent data is queried most.
func (s *search) pass(c conditions) error {
	var unwanted []string
	err := s.group.Inspect(func(v statemachine.View) (err error) {
		if err := s.noteChanges(v, c); err != nil {
			return err
		}
		if s.saved, err = v.MergeSavings(); err != nil {
			return err
		}
		unwanted, err = s.noteJobs(v)
		return err
	})
	if err != nil {
		return err
	}
	for _, name := range unwanted {
		cancel := &raftlogv1.ControlCompaction{Action: raftlogv1.ControlCompaction_ACTION_CANCEL_JOB, Job: name}
		if _, err := s.propose(groups.Command{Kind: raftlogv1.Kind_KIND_CONTROL_COMPACTION, Payload: cancel}); err != nil {
			return err
		}
	}
	s.rows = rowsPerPass
	for _, start := range slices.Backward(slices.Sorted(maps.Keys(s.partitions))) {
		p := s.partitions[start]
		p.rest--
		for s.rows > 0 && s.due(start, p) {
			if err := s.advance(start, p); err != nil {
				p.current = nil
				p.changed = true
				return err
			}
		}
	}
	return nil
}

// noteChanges marks the partitions whose last scan is outdated.
func (s *search) noteChanges(v statemachine.View, c conditions) error {
	changed := v.ChangedAfter(s.applied)
	anew := s.applied == 0 || s.held && !c.held // restores bring blocks unnoticed
	if anew {
		clear(s.partitions)
		changed = v.Index.PartitionStarts()
	} else if err := s.noteMoves(v); err != nil {
		return err
	}
	filling := map[uint64]int{}
	for _, start := range changed {
		if s.partitions[start] == nil {
			s.partitions[start] = &partition{tries: map[string]int{}}
		}
		s.partitions[start].changed = true
		filling[start] = s.partitions[start].filling + 1
	}
	samePeriods := c.periods.Default == s.periods.Default && maps.Equal(c.periods.Overrides, s.periods.Overrides)
	for start, p := range s.partitions {
		p.busy, p.filling = false, filling[start]
		p.changed = p.changed || !samePeriods || c.bounds != s.bounds
		if (!c.enabled || c.retries != s.retries) && len(p.tries) > 0 {
			*p = partition{last: p.last, moved: p.moved, changed: true, tries: map[string]int{}}
		}
	}
	s.conditions = c
	s.applied = v.Applied
	s.ranges = v.Ranges
	if anew {
		return s.adopt(v)
	}
	return nil
}

// noteMoves marks the tenants that have come or gone since the last pass.
func (s *search) noteMoves(v statemachine.View) error {
	moved, err := v.MovedAfter(context.Background(), s.applied)
	if moved == nil {
		return err
	}
	for _, start := range v.Index.PartitionStarts() {
		if s.partitions[start] == nil {
			s.partitions[start] = &partition{tries: map[string]int{}}
		}
	}
	for _, p := range s.partitions {
		p.changed = p.changed || p.current != nil && p.current.afterChange
		p.current = nil
		if p.last != nil && p.last.hasSizes && !p.last.totals.TenantsTruncated {
			p.moved = append(p.moved, moved)
		} else {
			p.last = nil
		}
	}
	return nil
}

// noteJobs counts the group's merges. If merging is off, it returns those that no worker is running.
func (s *search) noteJobs(v statemachine.View) (unwanted []string, err error) {
	s.room = 0
	s.jobs = map[string]int{}
	if s.enabled && !s.held && !v.Paused && len(v.Moves) == 0 {
		s.room = jobsMax
	}
	var waiting, running int
	for _, inProgress := range []bool{false, true} {
		for state, err := range v.Jobs.List(jobs.MergeRank, inProgress, 0) {
			if err != nil {
				return nil, err
			}
			s.room--
			s.jobs[state.Job.Tenant]++
			if p := s.partitions[index.PartitionOf(ulid.MustParse(state.Job.Sources[0]))]; p != nil {
				p.busy = true
			}
			if state.GetLeaseExpiresAt() >= v.LogTime {
				running++
				continue
			}
			waiting++
			if !s.enabled {
				unwanted = append(unwanted, state.Job.Name)
			}
		}
	}
	s.noteHindrance(v, waiting, running)
	return unwanted, nil
}

// due reports whether a partition has a scan that can advance. It starts one if there is a reason.
func (s *search) due(start uint64, p *partition) bool {
	age := s.now.Sub(endOf(start))
	next := &scan{from: s.applied, after: index.ShardKey{Partition: start}, afterChange: p.changed}
	switch {
	case p.current != nil:
		return s.room > 0 || !p.current.creates
	case p.moved != nil:
		p.current = next
		return true
	case age < compaction.MergeAfter, p.last == nil && p.fills():
		return false
	case p.last == nil:
	case p.busy:
		return false
	case slices.ContainsFunc(p.last.tenants, s.hasRoom):
		next.creates = true
	case p.rest > 0 || p.fills() || !p.changed && !p.last.expired(s.now):
		return false
	}
	p.current = next
	p.changed = false
	p.filling = min(p.filling, 1)
	return true
}

// advance reads the next index shards of a partition, and creates their jobs if the scan does that.
func (s *search) advance(start uint64, p *partition) error {
	var found []compaction.Merge
	current, more := p.current, false
	if p.moved != nil && !current.partial {
		if err := current.resume(p.last, p.moved); err != nil {
			return err
		}
	}
	err := s.group.Inspect(func(v statemachine.View) (err error) {
		visit := func(shard index.ShardInfo) error {
			plan, rows, err := s.plan(v, shard, current)
			found = append(found, s.count(p, shard.Tenant, plan)...)
			current.sizes.Add(v, shard)
			s.rows -= rows
			current.rows += rows
			current.after = shard.ShardKey
			return err
		}
		if current.partial {
			for ; len(current.left) > 0 && s.rows > 0 && err == nil; current.left = current.left[1:] {
				s.rows--
				err = v.Index.ShardsIn(start, current.left[0], visit)
			}
			more = len(current.left) > 0
			return err
		}
		return v.Index.Partitions(current.after, func(shard index.ShardInfo) (bool, error) {
			if shard.Partition != start {
				return false, nil
			}
			if more = s.rows <= 0 || current.creates && s.room <= 0; more {
				return false, nil
			}
			return true, visit(shard)
		})
	})
	if err != nil {
		return err
	}
	for _, merge := range found {
		if err := s.create(p, merge); err != nil {
			return err
		}
	}
	if more {
		return nil
	}
	return s.finish(start, p)
}

// finish makes a partition's current scan its last one.
func (s *search) finish(start uint64, p *partition) error {
	done := p.current
	sizes, err := done.sizes.Encode()
	if err != nil {
		return err
	}
	if done.counts, err = done.unmerged.sum(s.tenantsKept()); err != nil {
		return err
	}
	done.holdSizes(sizes, s.tenantsKept())
	done.sizes, done.unmerged = statemachine.SizeCount{}, nil
	if done.skipped { // the earlier counts are closer to the truth
		done.counts = p.last.counts
		done.expires = p.last.expires
	}
	// Failures are counted by each leader, and the jobs of a scan are about to change the partition.
	done.passing = done.passing || done.skipped || done.totals.BlocksFailed > 0 || done.creates && done.totals.BlocksWaiting > 0
	p.last, p.current, p.moved = done, nil, nil
	if !done.partial {
		p.rest = done.rows / rowsPerRest
	}
	if done.totals.BlocksWaiting+done.totals.BlocksFailed == 0 {
		p.tries = map[string]int{}
	}
	return s.keep(start, done, sizes)
}

// count adds a plan to a partition's current scan, and returns the merges that the scan is to create.
func (s *search) count(p *partition, tenant string, plan compaction.MergePlan) (create []compaction.Merge) {
	current := p.current
	if plan.Expires != 0 {
		current.expires = min(plan.Expires, cmp.Or(current.expires, plan.Expires))
	}
	found := current.unmerged.of(tenant)
	found.BlocksTooLarge += uint64(plan.TooLarge)
	found.BlocksTooFew += uint64(plan.TooFew)
	found.BlocksExpiring += uint64(plan.Expiring)
	for _, merge := range plan.Merges {
		if p.tries[merge.Name] >= triesMax {
			found.BlocksFailed += uint64(len(merge.Sources))
			continue
		}
		found.BlocksWaiting += uint64(len(merge.Sources))
		found.BytesSaved += int64(merge.Bytes)
		current.note(tenant)
		if current.creates {
			create = append(create, merge)
			s.room--
			s.jobs[tenant]++
		}
	}
	return create
}

// plan returns the plan for an index shard, and the number of rows that it has read.
func (s *search) plan(v statemachine.View, shard index.ShardInfo, current *scan) (plan compaction.MergePlan, rows int, err error) {
	if shard.Tenant == "" || clusterv1.RefAt(s.ranges, shard.Tenant, shard.Shard) == nil {
		return plan, 1, nil
	}
	if current.creates && !s.hasRoom(shard.Tenant) && shard.Blocks >= compaction.MergeSourcesMin {
		current.note(shard.Tenant)
		current.skipped = true
		return plan, 1, nil
	}
	if shard.Blocks == 1 { // Nothing could be gained, and most shards are like this once they are merged.
		return plan, 1, nil
	}
	start := planner.Time(shard.Partition) * planner.Time(time.Second)
	p, err := planview.View{View: v}.MergePartition(retention.Place{Partition: start, Tenant: shard.Tenant, Shard: shard.Shard})
	if err != nil {
		return plan, 0, err
	}
	p.Retention = s.periods.Of(shard.Tenant)
	p.JobBytes = s.bounds.job
	p.DatasetBytes = s.bounds.dataset
	plan, err = compaction.PlanMerges(p, planner.Time(s.now.UnixNano()))
	return plan, 1 + len(p.Blocks), err
}

func (s *search) create(p *partition, merge compaction.Merge) error {
	result, err := s.propose(groups.Command{
		Kind:    statemachine.KindIn(s.format, raftlogv1.Kind_KIND_MERGE_BLOCKS),
		Range:   clusterv1.RefAt(s.ranges, merge.Tenant, merge.Shard),
		Payload: &raftlogv1.RemoveBlocks{Tenant: merge.Tenant, Shard: merge.Shard, Blocks: merge.Sources},
	})
	p.busy = true
	if result != nil && err == nil {
		p.tries[merge.Name]++
	}
	return err
}
