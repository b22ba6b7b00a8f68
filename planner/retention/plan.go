package retention

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
)

// Config holds the settings of a sweep; see Defaults.
type Config struct {
	Periods Periods
	// Grace is extra time for blocks that arrive late. A partition is kept for at least its retention period plus Grace after it ends.
	Grace time.Duration
	// EmptyAfter applies to index shards whose segments have all been compacted. Such a shard stays until its partition has been
	// over for Grace plus EmptyAfter, or plus the longest finite period: its tombstone also deletes the segments that were never
	// indexed. If EmptyAfter is 0, the shard is kept as if it still held its data.
	EmptyAfter time.Duration
	// RemovalsMax, BlocksMax and RowsMax limit one sweep: the index shards removed, the blocks in them, and the rows read
	// (including the per-tenant rows of segments). Each is at least 1. A sweep always evaluates at least one index shard.
	RemovalsMax int
	BlocksMax   uint64
	RowsMax     int
	// Explain records why each remaining index shard is kept. Dry runs use it.
	Explain bool
	// Removes and Keeps, if not nil, get the entries of Plan.Remove and Plan.Keep instead. A dry run of millions of index shards
	// then needs no memory for each. Entries that Removes gets do not count towards the limits, and have no tombstone name.
	Removes func(Removal)
	Keeps   func(Kept)
	// Record is the progress of retention. If it is nil, the sweep never requires an approval.
	Record *Record
	// Leap is the tolerance for removals without an approval. Data that had already been expired for longer than Leap at the last pass
	// needs an approval. A last pass that is older than Leap is not trusted.
	Leap time.Duration
	// ByBlock allows removals of single blocks; see Removal.Before.
	ByBlock bool
	// Since, if not nil, lets the sweep skip the partitions in which an earlier pass has left nothing to do.
	Since *Since
}

// Defaults returns the default settings. They equal Pyroscope's, where Pyroscope has such a setting.
func Defaults() Config {
	return Config{
		Periods:     Periods{Default: 31 * 24 * time.Hour},
		Grace:       6 * time.Hour,
		EmptyAfter:  7 * 24 * time.Hour,
		RemovalsMax: 1024,
		BlocksMax:   100_000,
		RowsMax:     100_000,
		Leap:        24 * time.Hour,
	}
}

// Validate returns an error that lists all invalid settings.
func (c Config) Validate() error {
	faults := []error{c.Periods.Validate()}
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	fault(c.Grace < 0, "negative grace period %v", c.Grace)
	fault(c.Leap < 0, "negative leap %v", c.Leap)
	fault(c.EmptyAfter < 0, "the time for which empty index shards are kept is %v, must not be negative", c.EmptyAfter)
	fault(c.RemovalsMax < 1 || c.BlocksMax < 1 || c.RowsMax < 1, "a sweep's limits on removals, blocks and rows must each be at least 1")
	return errors.Join(faults...)
}

// Plan is the result of one sweep. A removal is valid only as long as the revision of its index shard is unchanged. The state
// machine rejects a stale removal without rejecting the others.
type Plan struct {
	Now planner.Time
	// Remove is in the order of removal: oldest partition first.
	Remove []Removal
	// Keep lists the index shards that were evaluated and kept. It is filled only with Config.Explain.
	Keep []Kept
	// RowsRead is reported in metrics.
	RowsRead int
	// Next is where the next sweep resumes, or the zero Place if this sweep reached the end. Stopped explains why this sweep
	// stopped.
	Next    Place
	Stopped planner.Reason
	// Questions lists the removals that need an operator's approval, shortest retention period first.
	Questions []Question
	// Doubtful means that the clock may be wrong: too much time seems to have passed since the last pass, and neither an approval
	// nor recent data confirms the time. A pass that includes this sweep must not be recorded as the last pass.
	Doubtful bool
	// Standing lists the approvals of retention periods that are shorter than a partition. The list is stored in the next Record,
	// so such a short period needs an approval only once. The period needs a new approval if it is removed from the settings and
	// later configured again.
	Standing []Approval
	// Revisit lists the partitions that the next pass must read again; see Since.
	Revisit []planner.Time
	// Overdue holds the oldest overdue data of each tenant. Data that the sweep keeps comes before data that it removes.
	Overdue map[string]Overdue
}

// Removal is an index shard to remove. Its blocks also leave the compaction queue.
type Removal struct {
	Row
	// Tombstone is the name of the tombstone to add. It covers PartitionDuration from the start of the partition.
	Tombstone string
	Reason    planner.Reason
	// Before, if not 0, limits the removal and its tombstones to the blocks whose data ends before this time, in Unix
	// milliseconds. The row then describes only these blocks. Segments that are removed in this way must leave no tombstone
	// for their partition (invariant unindexed-segments-outlast-every-period).
	Before int64
}

// Kept is an index shard that the sweep does not remove.
type Kept struct {
	Row
	Reason planner.Reason
}

// Make plans a sweep over the index shards that come after the given place; see Plan.Next.
func Make(view View, config Config, now planner.Time, after Place) (Plan, error) {
	s := sweep{view: view, config: config, chains: map[chain]progress{}, questions: map[time.Duration]*question{}, Plan: Plan{Now: now}}
	s.shortest = config.Periods.Shortest()
	s.longest = config.Periods.Longest()
	s.overridden = slices.Sorted(maps.Keys(config.Periods.Overrides))
	if err := s.run(after); err != nil {
		return Plan{}, err
	}
	s.Questions, s.Standing = s.asked(), s.standing()
	s.Doubtful = s.lastPassUnreliable() && (len(s.Questions) > 0 || s.Next == (Place{}) && !s.confirmed())
	return s.Plan, nil
}

func (s *sweep) run(after Place) error {
	last, some := s.horizon()
	if !some {
		s.Stopped = planner.Reason{Code: planner.KeptForEver}
		return nil
	}
	s.wanted = s.wantedSpans(last)
	for {
		var err error
		after, err = s.read(after, last)
		if err != nil || after == (Place{}) {
			return err
		}
	}
}

// read evaluates consecutive rows. If it meets rows that can be skipped, it returns the place after which to continue.
func (s *sweep) read(after Place, horizon planner.Time) (Place, error) {
	for row, err := range s.view.Rows(after) {
		if err != nil {
			return Place{}, fmt.Errorf("read index shards: %w", err)
		}
		if end := s.closes(row.Partition); end >= horizon {
			s.Stopped = planner.Reason{Code: planner.PartitionOpen, At: end}
			break
		}
		if s.exhausted(row) {
			s.Next, s.Stopped = after, planner.Reason{Code: planner.BudgetUsed}
			break
		}
		s.RowsRead++
		if last, skipped := s.skip(row.Place); skipped {
			return last, nil
		}
		s.revisit(row)
		judge := s.judge
		if s.heldByOutlier(row) {
			judge = s.judgeBlocks
		}
		if err := judge(row); err != nil {
			return Place{}, fmt.Errorf("evaluate retention for tenant %q, shard %d, partition %v: %w", row.Tenant, row.Shard, row.Partition, err)
		}
		after = row.Place
	}
	return Place{}, nil
}

type sweep struct {
	view   View
	config Config
	Plan
	shortest  time.Duration // the shortest retention period
	longest   time.Duration // the longest one, or 0 if some data may be kept forever
	wanted    []span
	blocks    uint64
	explained int
	chains    map[chain]progress
	questions map[time.Duration]*question
	// overridden has the sorted tenants with a period of their own.
	overridden []string
	// claims holds the reasons to remove the index shard that is being evaluated.
	claims []claim
}

// chain identifies the partitions of one tenant and data shard. They must be removed oldest first, because a tombstone also deletes older objects.
type chain struct {
	tenant string
	shard  uint32
}

// progress is the state of one chain (the partitions of a tenant and data shard) during a sweep.
type progress struct {
	// stuck is set if the sweep keeps a partition with live blocks, which prevents the removal of all newer partitions of the
	// chain. The field `at` holds the start time of the kept partition.
	stuck bool
	at    planner.Time
	// asks is the reason why the removal of the kept partition needs an approval, if it needs one.
	asks planner.Reason
	// due is the latest expiry time among the partitions removed so far.
	due planner.Time
	// byBlock is set if an outlier stays in the chain, so that no later partition may get a tombstone as a whole.
	byBlock bool
}

// horizon returns the most recent cutoff time, which is that of the shortest retention period, or that of Config.EmptyAfter if it is
// set and shorter. A partition cannot have expired if its end plus Config.Grace is after that time.
func (s *sweep) horizon() (last planner.Time, some bool) {
	shortest := s.shortest
	if empty := s.config.EmptyAfter; empty > 0 && (shortest == 0 || empty < shortest) {
		shortest = empty
	}
	return marker(s.Now, shortest)
}

// closes returns the time after which a partition is assumed to get no more blocks.
func (s *sweep) closes(partition planner.Time) planner.Time {
	return partition.Add(PartitionDuration).Add(s.config.Grace)
}

func (s *sweep) exhausted(row Row) bool {
	return s.RowsRead >= s.config.RowsMax || len(s.Remove) >= s.config.RemovalsMax ||
		len(s.Remove) > 0 && s.blocks+row.Blocks > s.config.BlocksMax
}

func (s *sweep) judge(row Row) error {
	s.claims = s.claims[:0]
	remove, reason, err := s.expired(row)
	if err != nil {
		return err
	}
	// The tombstone of a partition of segments also deletes those that the index has missed, which may belong to any tenant.
	// With periods of 3 and 90 days, the first tenant's uncompacted segments go by name after 3 days, and the rest after 90.
	byName := row.Tenant == "" && !s.passed(row.Partition, s.longest)
	if remove && byName && !s.config.ByBlock {
		remove, reason = false, planner.Reason{Code: planner.MayHoldUnindexed}
	}
	link := chain{row.Tenant, row.Shard}
	var asks planner.Reason
	if remove {
		before, err := s.before(link, row.Partition)
		if err != nil {
			return err
		}
		// If the data had already expired when it arrived, as after an import, request the approval now, even if an older
		// partition must be removed first. A later sweep could no longer tell that the data arrived expired.
		arrived := func(c claim) bool { return s.needsApproval(row, c, before.due).Code == planner.ArrivedExpired }
		if !before.stuck || before.asks.Code != planner.Unknown || slices.ContainsFunc(s.claims, arrived) {
			asks = s.asks(row, before)
		}
		switch {
		case asks.Code != planner.Unknown:
			remove, reason = false, asks
		case before.stuck:
			remove, reason = false, planner.Reason{Code: planner.OlderPartition, At: before.at}
		default:
			for _, c := range s.claims {
				before.due = max(before.due, c.due())
			}
			s.chains[link] = before
		}
	}
	if remove {
		removal := Removal{Row: row, Reason: reason}
		if byName {
			removal.Before = math.MaxInt64
		} else if s.chains[link].byBlock {
			removal.Before = s.cutoffMillis(row.Tenant)
		}
		s.remove(removal)
	} else {
		s.keep(row, reason, asks)
	}
	return s.findOverdue(row, reason)
}

// keep leaves an index shard in place. If it has blocks, the later partitions of its chain must wait.
func (s *sweep) keep(row Row, reason, asks planner.Reason) {
	link := chain{row.Tenant, row.Shard}
	if row.Blocks > 0 && !s.chains[link].stuck {
		s.chains[link] = progress{stuck: true, at: row.Partition, asks: asks}
	}
	s.explain(Kept{Row: row, Reason: reason})
}

func (s *sweep) explain(kept Kept) {
	s.explained++
	if s.config.Keeps != nil {
		s.config.Keeps(kept)
	} else if s.config.Explain {
		s.Keep = append(s.Keep, kept)
	}
}

func (s *sweep) remove(removal Removal) {
	if s.config.Removes != nil {
		s.config.Removes(removal)
		return
	}
	removal.Tombstone = TombstoneName(removal.Place)
	s.blocks += removal.Blocks
	s.Remove = append(s.Remove, removal)
}

// before returns the state of a chain (the partitions of one tenant and data shard). The state says whether the given partition
// must wait for an older one to be removed. s.chains covers the partitions that this sweep has seen. The sweep may have started
// after some older partitions, so the method also queries the view, once per chain.
func (s *sweep) before(link chain, partition planner.Time) (progress, error) {
	known, asked := s.chains[link]
	if asked {
		return known, nil
	}
	oldest, found, err := s.view.OldestLive(link.tenant, link.shard)
	if err != nil {
		return progress{}, err
	}
	state, err := s.passOutliers(link, progress{stuck: found && oldest < partition, at: oldest}, partition)
	s.chains[link] = state
	return state, err
}

func (s *sweep) expired(row Row) (bool, planner.Reason, error) {
	switch {
	case row.Tenant != "":
		expired, reason := s.tenantExpired(row.Partition, row.Tenant, row.DataEnd)
		return expired, reason, nil
	case row.Blocks == 0 && s.config.EmptyAfter > 0:
		closes, period := s.closes(row.Partition), s.emptyPeriod()
		if period == 0 {
			return false, planner.Reason{Code: planner.MayHoldUnindexed}, nil
		}
		if !s.passed(row.Partition, period) {
			return false, planner.Reason{Code: planner.PartitionOpen, At: closes.Add(period)}, nil
		}
		s.claims = append(s.claims, claim{period: period, ended: closes})
		return true, planner.Reason{Code: planner.NothingLive, At: closes}, nil
	}
	return s.segmentsExpired(row)
}

// emptyPeriod returns how long an empty index shard of segments stays, or 0 for ever. If a period is unlimited, the shard
// will never get a tombstone. So it is removed without one, and such shards do not pile up.
func (s *sweep) emptyPeriod() time.Duration {
	if s.longest == 0 && !s.config.ByBlock {
		return 0
	}
	return max(s.config.EmptyAfter, s.longest)
}

// tenantExpired reports whether one tenant's data in a partition has expired, and why.
func (s *sweep) tenantExpired(partition planner.Time, tenant string, dataEnd int64) (bool, planner.Reason) {
	period := s.config.Periods.Of(tenant)
	marker, ends := marker(s.Now, period)
	closes := s.closes(partition)
	doubt, doubtful := s.config.Periods.DoubtOf(tenant)
	switch {
	case doubtful:
		return false, planner.Reason{Code: planner.PeriodInDoubt, Name: doubt}
	case !ends:
		return false, planner.Reason{Code: planner.KeptForEver, Name: tenant}
	case marker <= closes:
		return false, planner.Reason{Code: planner.PartitionOpen, At: closes.Add(period)}
	case !endsBefore(dataEnd, marker):
		return false, planner.Reason{Code: planner.RecentData, Name: tenant, At: fromMillis(dataEnd), For: period}
	}
	// dataEnd is the last millisecond that has data, so the data ends one millisecond later.
	s.claims = append(s.claims, claim{tenant, period, max(closes, fromMillis(dataEnd).Add(time.Millisecond))})
	return true, planner.Reason{Code: planner.Expired, At: marker, For: period}
}

// segmentsExpired reports whether the data of every tenant in an index shard's segments has expired.
func (s *sweep) segmentsExpired(row Row) (bool, planner.Reason, error) {
	var reason planner.Reason
	for tenant, err := range s.view.TenantsOf(row.Partition, row.Shard) {
		if err != nil {
			return false, reason, err
		}
		s.RowsRead++
		var expired bool
		expired, reason = s.tenantExpired(row.Partition, tenant.Tenant, tenant.DataEnd)
		if !expired {
			return false, reason, nil
		}
	}
	if reason.Code == planner.Unknown {
		// The segments have no datasets, and so no tenant. The default period applies.
		expired, reason := s.tenantExpired(row.Partition, "", row.DataEnd)
		return expired, reason, nil
	}
	return true, reason, nil
}
