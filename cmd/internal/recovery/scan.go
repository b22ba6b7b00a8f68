package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/storage/objects"
)

// DefaultConcurrency and DefaultListed are the values of Scan.Concurrency and Scan.Listed in a take-over.
const DefaultConcurrency, DefaultListed = 32, 20

// Scan selects the objects that are compared with the index. Fields without a comment are those of rebuild.Options.
type Scan struct {
	Bucket      objects.Bucket // the cluster's bucket
	Since       time.Time
	Tenant      string
	MinAge      time.Duration
	Concurrency int
	Rate        float64
	Listed      uint // the most findings that the report lists for each verdict
}

// run calls do with the options and the report of a new scan.
func (s Scan) run(progress Progress, now time.Time, do func(rebuild.Options, *ScanReport) error) (*ScanReport, error) {
	report := &ScanReport{Objects: s.Bucket.String(), Findings: []rebuild.Finding{}, limit: int(s.Listed), kept: map[rebuild.Verdict]int{}}
	err := progress.Scanning(func(counted func(rebuild.Counts)) error {
		return do(rebuild.Options{Since: s.Since, Tenant: s.Tenant, MinAge: s.MinAge, Concurrency: cmp.Or(s.Concurrency, DefaultConcurrency),
			Rate: s.Rate, Now: now, Found: report.found, Progress: counted}, report)
	})
	report.Seconds = time.Since(now).Seconds()
	report.Actions = map[rebuild.Action][]rebuild.Verdict{}
	for _, verdict := range slices.Sorted(maps.Keys(report.Verdicts)) {
		if report.Verdicts[verdict] > 0 {
			report.Actions[verdict.Action()] = append(report.Actions[verdict.Action()], verdict)
		}
	}
	return report, err
}

// scan connects to the cluster, fetches its tombstones, and calls do. The report is nil if do was not called.
func (c *Client) scan(ctx context.Context, s Scan, do func(*Index, rebuild.Options, *ScanReport) error) (*ScanReport, error) {
	conn, err := c.Dial(c.Addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	index := NewIndex(c, conn, s.Tenant)
	if c.AdminAddr != "" {
		admin, err := c.Dial(c.AdminAddr)
		if err != nil {
			return nil, err
		}
		defer admin.Close()
		index.operator = operator{c.at(c.AdminAddr), adminv1.NewAdminServiceClient(admin)}
	}
	now := time.Now()
	tombstones, warnings, err := index.tombstones(ctx)
	if err != nil {
		return nil, err
	}
	report, err := s.run(c.Progress, now, func(options rebuild.Options, report *ScanReport) error {
		options.Tombstones, report.Warnings = tombstones, warnings
		return do(index, options, report)
	})
	if err != nil && ctx.Err() != nil {
		err = operation.ErrInterrupted
	}
	return report, err
}

// ScanReport is the result of a command that compares objects with the index.
type ScanReport struct {
	Objects string  `json:"store"`
	Seconds float64 `json:"seconds"`
	// Resumed is the number of shards that an earlier run had finished.
	Resumed int `json:"shards_done_before,omitempty"`
	rebuild.Counts
	// Actions groups the verdicts by what the operator should do.
	Actions map[rebuild.Action][]rebuild.Verdict `json:"actions"`
	// Removable is the number of blocks that -repair would remove or has removed, because all their profiles are also in other blocks.
	Removable int `json:"removable"`
	// Leftovers is set only with -leftovers or -delete-leftovers.
	Leftovers *LeftoverReport `json:"leftovers,omitempty"`
	// Droppable and DroppableBytes count the absent blocks that check objects -drop-absent would remove or has removed.
	Droppable      uint64 `json:"droppable,omitempty"`
	DroppableBytes uint64 `json:"droppable_bytes,omitempty"`
	// Remedies says what to do about each kind of problem that the scan has found.
	Remedies map[rebuild.Verdict]string `json:"remedies,omitempty"`
	// Deletions lists the recorded deletions that the index lacked.
	Deletions []AppliedDeletion `json:"deletions,omitempty"`
	// Restore is the outcome of the restore that this run completed, if any.
	Restore string `json:"restore,omitempty"`
	// Warnings describe what the command could not determine.
	Warnings []string `json:"warnings"`
	// Findings lists the first few objects for each verdict, except for the verdict "indexed", and the first few unproven ones.
	Findings []rebuild.Finding `json:"findings"`
	operation.Preview

	limit int
	kept  map[rebuild.Verdict]int
	// YoungResults is set if a compaction result was not added because it is younger than MinAge.
	YoungResults bool `json:"-"`
}

func (r *ScanReport) found(finding rebuild.Finding) {
	r.YoungResults = r.YoungResults || finding.Verdict == rebuild.Young && strings.HasPrefix(finding.Object, blockobject.BlockPrefix)
	kind := finding.Verdict
	if finding.Unproven {
		kind = "unproven" // These findings have their own limit, so that proven ones cannot crowd them out.
	}
	if kind == rebuild.Indexed || r.kept[kind] >= r.limit {
		return
	}
	r.kept[kind]++
	r.Findings = append(r.Findings, finding)
}

// ErrProblems is wrapped by the error of a scan that has compared everything, and has found objects that need an operator.
var ErrProblems = errors.New("problems found")

// failure returns an error if any object has one of the given verdicts.
func (r *ScanReport) failure(verdicts ...rebuild.Verdict) error {
	var all []string
	for _, verdict := range verdicts {
		if n := r.Verdicts[verdict]; n > 0 {
			all = append(all, fmt.Sprintf("%d %s", n, verdict))
		}
	}
	if len(all) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrProblems, strings.Join(all, ", "))
}

// advise notes the remedies of those problems that the scan has found.
func (r *ScanReport) advise(problems []rebuild.Verdict, remedies map[rebuild.Verdict]string) {
	r.Remedies = map[rebuild.Verdict]string{}
	for _, verdict := range problems {
		if r.Verdicts[verdict] > 0 && remedies[verdict] != "" {
			r.Remedies[verdict] = remedies[verdict]
		}
	}
}

// adviseOnOverlaps offers both decisions about overlapping blocks, first the one that loses nothing.
func (r *ScanReport) adviseOnOverlaps() {
	text := fmt.Sprintf("repeat the command with -overlapping add, which loses no profile and counts %d twice; or with "+
		"-overlapping skip, which doubles none and loses %d: that is right only if those were deleted or retried, or have expired",
		r.OverlapDoubles, r.OverlapLoses)
	if r.Unproven > 0 {
		text += "; both numbers omit the profiles that cannot be read"
	}
	r.Remedies[rebuild.Overlapping] = text
}

// rebuildRemedies has the advice for the other verdicts that make a rebuild or a catch-up fail.
var rebuildRemedies = map[rebuild.Verdict]string{
	rebuild.Refused:    "see WHY; to go on without the block, move its object and any dead letter out of the bucket, and retry",
	rebuild.Damaged:    remedies[rebuild.Damaged],
	rebuild.Unreadable: remedies[rebuild.Unreadable],
	rebuild.Resized:    remedies[rebuild.Resized],
}

// RebuildOptions configure Rebuild. See rebuild.Options and rebuild.Restored.
type RebuildOptions struct {
	DryRun, Doubtful, DropAbsent bool
	Decisions
	// ResumeFile records the finished shards, if it is set.
	ResumeFile string
}

// Rebuild adds the blocks that the index lacks. After a restore it also takes over the bucket, and completes the restore.
func (c *Client) Rebuild(ctx context.Context, s Scan, o RebuildOptions) (*ScanReport, error) {
	return c.scan(ctx, s, func(index *Index, options rebuild.Options, report *ScanReport) error {
		options.DryRun, options.Doubtful = o.DryRun, o.Doubtful
		index.decisions = o.Decisions
		restored, err := index.afterRestore(ctx, s.Bucket, &options, o.DropAbsent)
		if err != nil {
			return err
		}
		whole := restored == nil && !o.DryRun && options.Since.IsZero() && options.Tenant == ""
		var notes *ResumeNotes
		if o.ResumeFile != "" {
			if notes, err = openNotes(o.ResumeFile, s.Bucket.String(), c.Addr, options); err != nil {
				return err
			}
			report.Resumed = len(notes.Shards)
			options.Since, options.Done, options.Finished = notes.Since, notes.done, notes.finished
		}
		if err := index.rebuild(ctx, s.Bucket, options, report); err != nil {
			return err
		}
		report.Preview = operation.PreviewOf(o.DryRun, restored != nil || report.Verdicts[rebuild.Missing] > 0 || len(report.Deletions) > 0)
		if notes != nil {
			if err := notes.remove(); err != nil {
				return err
			}
		}
		if restored != nil && !o.DryRun {
			if report.Counts.Objects == 0 && report.Resumed == 0 && report.Verdicts[rebuild.Absent] == 0 {
				return errors.New("the bucket has no blocks; compaction stays paused: " +
					"check the -storage settings, or run: skerry restore finish")
			}
			if err := index.endRestore(ctx, restored, report); err != nil {
				return err
			}
		}
		if err := report.failure(index.notRebuilt()...); err != nil {
			return err
		}
		if whole && report.Counts.Objects+uint64(report.Resumed) > 0 {
			index.recordRebuild(ctx, options.Now.Add(-options.MinAge))
		}
		return nil
	})
}

// notRebuilt returns the verdicts that make a rebuild fail. After the recovery of a group, the verdict "quarantined" is not among
// them: the recovery deliberately skips a block if adding that block is what stopped the group.
func (i *Index) notRebuilt() []rebuild.Verdict {
	verdicts := []rebuild.Verdict{rebuild.Refused, rebuild.Damaged, rebuild.Unreadable, rebuild.Resized}
	if i.decisions.Overlapping == rebuild.Undecided {
		verdicts = append(verdicts, rebuild.Overlapping)
	}
	if i.recoversGroups {
		return verdicts
	}
	return append(verdicts, rebuild.Quarantined)
}

// AddAgain adds the blocks that the index lacks, after an undo of retention. It fails during an unfinished restore.
//
// It scans the whole bucket, because blocks to add may be older than the oldest partition of this undo: an interrupted undo may have
// left some, or a new block may have cancelled their tombstone. If the list of tombstones is incomplete, it scans only from that
// partition on, because it would otherwise also bring back blocks that were removed earlier.
func (c *Client) AddAgain(ctx context.Context, s Scan, oldest time.Time, overlapping rebuild.Decision) (*ScanReport, error) {
	return c.scan(ctx, s, func(index *Index, options rebuild.Options, report *ScanReport) (err error) {
		if err := index.checkWhole(ctx, &options); err != nil {
			return fmt.Errorf("%w, and then repeat this command; the objects are kept", err)
		}
		index.decisions.Overlapping = overlapping
		options.Undo = true
		options.Since = time.Time{}
		if len(report.Warnings) > 0 {
			options.Since = oldest
		}
		err = index.rebuild(ctx, s.Bucket, options, report)
		return cmp.Or(err, report.failure(index.notRebuilt()...))
	})
}
