package planner

import (
	"fmt"
	"time"

	"github.com/skerrydb/skerry/internal/words"
)

// Reason explains to an operator why something was decided or postponed. `skerry compaction status` and `skerry retention plan`
// print it. The comment of each Code says which fields that code sets; the other fields are zero.
type Reason struct {
	Code Code
	// Have is the actual count, and Want is the wanted or allowed count.
	Have, Want int64
	// At is the time of a past or future event.
	At Time
	// For is a duration, such as a retention period or an age.
	For time.Duration
	// Name is a job name, a tenant or an error text.
	Name string
}

// Code identifies the kind of a Reason. The comments of the codes refer to the fields of Reason.
type Code uint8

// Codes of package compaction.
const (
	// Unknown is the zero value: no reason was given.
	Unknown Code = iota
	// BatchFull means that the job has the maximum number of blocks for its level, or that another segment would exceed the job's limit
	// on bytes. Have is the job's number of blocks.
	BatchFull
	// BatchAged means that the job's oldest block has waited too long. At is when that block was queued, and Have is the job's
	// number of blocks.
	BatchAged
	// SpanClosed means that the job is not full, because the next queued block was created too long before or after the job's
	// blocks. Have is the job's number of blocks.
	SpanClosed
	// ReturnedDue means that the job retries blocks of a failed job. Have is the number of blocks, and Want is the attempt number.
	ReturnedDue
	// CleanupDue means that the job has no blocks, and only deletes the objects of tombstones. Have is the number of tombstones.
	CleanupDue
	// NothingDue means that no queue is old enough or long enough for a job.
	NothingDue
	// WaitingForBlocks means that the queue has too few blocks for a full job. Have is the number of queued blocks, and Want is the
	// number in a full job. At is the time at which the queue becomes due anyway.
	WaitingForBlocks
	// WaitingForPoll means that the work is due, and goes to the next worker that polls.
	WaitingForPoll
	// BackingOff means that the blocks come from a failed job and wait for a retry. At is the time of the retry, and Have is its
	// attempt number.
	BackingOff
	// Abandoned means that the blocks are not retried until an operator intervenes. Have is the number of failed jobs that they were in.
	Abandoned
	// OutboxFull means that a stream's outbox has no room for new transfers. Have is the stream's shard number.
	OutboxFull
	// CapacityUsed means that all free slots of the poll are filled. Want is the number of slots.
	CapacityUsed
	// JobQueueFull means that the job queue is full. Have is the number of existing jobs, and Want is the limit.
	JobQueueFull
	// SkipLimit means that the plan stopped searching because it had skipped too many rows. Have is the number of skipped rows.
	SkipLimit
	// Paused means that an operator has paused compaction.
	Paused
)

// Codes of package schedule.
const (
	// AssignedNew means that the job had no owner before this assignment.
	AssignedNew Code = iota + 40
	// AssignedAgain means that the job is reassigned because its lease expired at time At. Have is its failure count.
	AssignedAgain
	// LeaseHeld means that a worker holds the job's lease until time At.
	LeaseHeld
	// FailuresExhausted means that the job has failed too often. Have is its failure count, and Want is the limit. At is the time
	// at which the job will be given up, unless its worker reports before then.
	FailuresExhausted
	// Renewed means that the job's worker reported progress, so the lease now lasts until time At.
	Renewed
	// Completed means that the job's worker reported success. Have is the number of source blocks, and Want is the number of new blocks.
	Completed
	// CompletedEmpty means that the job's worker reported success without new blocks.
	CompletedEmpty
	// CompletedBefore means that the report repeats a success that was already applied.
	CompletedBefore
	// UnknownJob means that the reported job does not exist.
	UnknownJob
	// StaleToken means that the report's token is not the job's current token.
	StaleToken
	// NotLeased means that the job was taken away from the worker and is now unassigned.
	NotLeased
	// BadStatus means that the report has an unknown status. Have is the status value.
	BadStatus
	// BadResult means that the job's result was rejected. Name is the error text, and Have is the job's failure count.
	BadResult
	// RepeatedUpdate means that the request has more than one update for the job.
	RepeatedUpdate
	// GivenUp means that the job was removed because it failed too often. Have is its failure count, and At is the earliest time at
	// which its blocks are retried.
	GivenUp
	// Evicted is like GivenUp, but the job was removed early because the job queue is full.
	Evicted
	// Regrouped means that the job was removed because it conflicts with a removal of data, or with a hold on
	// deletions. Its remaining sources get new jobs.
	Regrouped
)

// Codes of package retention.
const (
	// Expired means that all data of the index shard ends before the retention cutoff. At is the cutoff, and For is the retention period.
	Expired Code = iota + 80
	// NothingLive means that all segments of the index shard were compacted, and that its partition has expected no new blocks since time At.
	NothingLive
	// KeptForEver means that a tenant has no retention period. Name is the tenant.
	KeptForEver
	// PeriodInDoubt means that a tenant's retention period is unknown. Name explains why.
	PeriodInDoubt
	// PartitionOpen means that the partition is too recent, and cannot be removed before time At.
	PartitionOpen
	// RecentData means that a tenant has data that is still within its retention period. Name is the tenant, At is the end of its
	// data, and For is the period.
	RecentData
	// OlderPartition means that an older partition of the same tenant and shard still has live blocks. At is the start of that partition.
	OlderPartition
	// BudgetUsed means that the sweep has reached its limit on removals, blocks or rows read, and leaves the rest to the next sweep.
	BudgetUsed
	// SweepsStoodStill means that removing expired data needs approval, because the last sweep was too long ago. At is the time of
	// that sweep, and For is the retention period.
	SweepsStoodStill
	// PeriodShortened means that removing expired data needs approval, because the retention period seems to have been shortened:
	// the last sweep kept data that it would have removed under the current period. At is the time of that sweep, and For is the
	// current period.
	PeriodShortened
	// RemovalUndone means that removing expired data needs approval, because an operator undid earlier removals. At is the time of
	// the undo, and For is the retention period.
	RemovalUndone
	// ArrivedExpired means that removing data needs approval, because the data had already expired when it arrived. For is the
	// retention period. At is the time of the last sweep before the data arrived, or 0 if there has been no sweep.
	ArrivedExpired
	// PeriodShort means that removing expired data needs approval, because the retention period is shorter than a partition and was
	// never approved. For is the period.
	PeriodShort
	// ClockJumped means that removing expired data needs approval, because the wall clock jumped ahead. Have is the size of the
	// jump in nanoseconds, and For is the retention period.
	ClockJumped
	// WrongDate means that a block's data ends in the future. Name is the block's id, and At is the end of its data.
	WrongDate
	// OverSizeLimit means that the data is the oldest of a tenant that is above its size limit.
	OverSizeLimit
	// MayHoldUnindexed means that the tombstone of a partition could delete unindexed segments that have not expired, and that
	// the data format has no other way to remove the index shard.
	MayHoldUnindexed
)

// String formats the reason as a clause that can be part of a sentence.
func (r Reason) String() string {
	switch r.Code {
	case BatchFull:
		return count(r.Have, "block") + ", a full batch"
	case BatchAged:
		return fmt.Sprintf("%s, the oldest queued at %v", count(r.Have, "block"), r.At)
	case SpanClosed:
		return count(r.Have, "block") + "; the next queued block is outside the job's time span"
	case ReturnedDue:
		return fmt.Sprintf("%s of a failed job, attempt %d", count(r.Have, "block"), r.Want)
	case CleanupDue:
		return "no blocks, " + count(r.Have, "tombstone")
	case NothingDue:
		return "nothing is due"
	case WaitingForBlocks:
		return fmt.Sprintf("waits for more blocks: %d of %d are queued; a job is due at %v even without them", r.Have, r.Want, r.At)
	case WaitingForPoll:
		return "a job is due, and waits for a worker to poll"
	case BackingOff:
		return fmt.Sprintf("the compaction job failed: attempt %d starts at %v", r.Have, r.At)
	case Abandoned:
		return count(r.Have, "failed job") + ": the blocks are not tried again"
	case OutboxFull:
		return fmt.Sprintf("the outbox of stream %d is full: too many blocks wait for transfer to their tenants' groups", r.Have)
	case CapacityUsed:
		return fmt.Sprintf("all free job slots of the polling worker (%d) are used", r.Want)
	case JobQueueFull:
		return fmt.Sprintf("the job queue is full: %s, and the limit is %d", count(r.Have, "job"), r.Want)
	case SkipLimit:
		return fmt.Sprintf("stopped searching after skipping %d rows", r.Have)
	case Paused:
		return "compaction is paused"

	case AssignedNew:
		return "it was unassigned"
	case AssignedAgain:
		return fmt.Sprintf("the job's lease ended at %v, which counts as failure %d", r.At, r.Have)
	case LeaseHeld:
		return fmt.Sprintf("leased until %v", r.At)
	case FailuresExhausted:
		return fmt.Sprintf("%s, and the limit is %d: the job will be given up after %v", count(r.Have, "failure"), r.Want, r.At)
	case Renewed:
		return fmt.Sprintf("renewed until %v", r.At)
	case Completed:
		return fmt.Sprintf("%s became %s", count(r.Have, "source"), count(r.Want, "block"))
	case CompletedEmpty:
		return "completed without blocks"
	case CompletedBefore:
		return "completed before"
	case UnknownJob:
		return "no such job"
	case StaleToken:
		return "stale token"
	case NotLeased:
		return "the job was taken away from its worker"
	case BadStatus:
		return fmt.Sprintf("status %d is unknown", r.Have)
	case BadResult:
		return fmt.Sprintf("result refused, failure %d: %s", r.Have, r.Name)
	case RepeatedUpdate:
		return "the job appears twice in one request"
	case GivenUp:
		return fmt.Sprintf("given up after %s; the job's blocks are not retried before %v", count(r.Have, "failure"), r.At)
	case Regrouped:
		return "the job conflicts with a removal of data, or is too large for the workers; its remaining blocks get new jobs"
	case Evicted:
		return fmt.Sprintf("evicted from a full queue after %s; the job's blocks are not retried before %v", count(r.Have, "failure"), r.At)

	case Expired:
		return fmt.Sprintf("all data in the index shard ends before %v, the cutoff for a retention period of %v", r.At, r.For)
	case NothingLive:
		return fmt.Sprintf("the index shard has no live segments, and its partition closed at %v", r.At)
	case KeptForEver:
		return fmt.Sprintf("tenant %q is kept for ever", r.Name)
	case PeriodInDoubt:
		return "the retention period is unknown: " + r.Name
	case PartitionOpen:
		return fmt.Sprintf("too recent: the index shard can be removed from %v on", r.At)
	case RecentData:
		return fmt.Sprintf("tenant %q has data up to %v, which is still within its retention period of %v", r.Name, r.At, r.For)
	case WrongDate:
		return fmt.Sprintf("block %s claims to have data up to %v", r.Name, r.At)
	case OverSizeLimit:
		return "the tenant is above its size limit, and this is its oldest data"
	case MayHoldUnindexed:
		return "below data format 11, segments stay for the longest period of any tenant"
	case OlderPartition:
		return fmt.Sprintf("the partition of %v must be removed first", r.At)
	case BudgetUsed:
		return "left for the next retention sweep"
	case SweepsStoodStill:
		return fmt.Sprintf("needs approval: the data is past its retention period of %v, but retention has not run since %v", r.For, r.At)
	case RemovalUndone:
		return fmt.Sprintf("needs approval: the data is past its retention period of %v, but earlier removals were undone at %v", r.For, r.At)
	case ArrivedExpired:
		if r.At == 0 {
			return fmt.Sprintf("needs approval: the data was already past its retention period of %v before retention first ran, "+
				"as happens after an import or a rebuild", r.For)
		}
		return fmt.Sprintf("needs approval: the data was already past its retention period of %v when it was imported, rebuilt or added", r.For)
	case PeriodShort:
		return fmt.Sprintf("needs approval: the retention period of %v is shorter than a partition (6h); note that the unit m means minutes, not months", r.For)
	case ClockJumped:
		return fmt.Sprintf("needs approval: the data is past its retention period of %v, but the clock has jumped ahead by %v",
			r.For, time.Duration(r.Have).Round(time.Second))
	case PeriodShortened:
		return fmt.Sprintf("needs approval: the retention period, now %v, seems to have been shortened: the sweep at %v still kept this data", r.For, r.At)
	}
	return fmt.Sprintf("unknown reason %d", r.Code)
}

func count(n int64, what string) string { return words.Count(n, what) }
