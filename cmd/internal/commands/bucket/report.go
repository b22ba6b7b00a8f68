package bucket

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
)

// ScanReport is the result of a command that compares objects with the index.
type ScanReport struct {
	Objects string  `json:"store"`
	Seconds float64 `json:"seconds"`
	// Resumed is the number of shards that an earlier run had finished.
	Resumed int `json:"shards_done_before,omitempty"`
	rebuild.Counts
	// Removable is the number of blocks that -repair would remove or has removed, because all their profiles are also in other blocks.
	Removable int `json:"removable"`
	// Leftovers is set only with -delete-leftovers.
	Leftovers *LeftoverReport `json:"leftovers,omitempty"`
	// Restore is the outcome of the restore that this run completed, if any.
	Restore string `json:"restore,omitempty"`
	// Warnings describe what the command could not determine.
	Warnings []string `json:"warnings"`
	// Findings lists the first few objects for each verdict, except for the verdict "indexed".
	Findings []rebuild.Finding `json:"findings"`

	std   cli.Streams
	limit int
	began time.Time
	shown time.Time
	kept  map[rebuild.Verdict]int
}

// progressLineInterval is the interval between progress lines when the output is not a terminal.
const progressLineInterval = 30 * time.Second

func newScanReport(std cli.Streams, store string, limit int, now time.Time) *ScanReport {
	return &ScanReport{Objects: store, Findings: []rebuild.Finding{}, std: std, limit: limit, began: now, shown: now, kept: map[rebuild.Verdict]int{}}
}

func (r *ScanReport) found(finding rebuild.Finding) {
	if finding.Verdict == rebuild.Indexed || r.kept[finding.Verdict] >= r.limit {
		return
	}
	r.kept[finding.Verdict]++
	r.Findings = append(r.Findings, finding)
}

func (r *ScanReport) progress(counts rebuild.Counts) {
	now := time.Now()
	interval := progressLineInterval
	if r.std.Terminal {
		interval = output.ProgressInterval
	}
	if now.Sub(r.shown) < interval {
		return
	}
	r.shown = now
	line := fmt.Sprintf("%d of %d shards, %s, %s read (%s/s), %d added", counts.Shards, counts.ShardsAll,
		output.Plural(counts.Objects, "object"), output.Plural(counts.Footers, "footer"), r.rate(counts.Footers, now), counts.Verdicts[rebuild.Added])
	if counts.ShardsAll == 0 {
		line = "reading the index: " + output.Plural(counts.Entries, "block")
	}
	if r.std.Terminal {
		fmt.Fprint(r.std.Err, output.ClearLine, line)
	} else {
		fmt.Fprintln(r.std.Err, line)
	}
}

// clear erases the progress line, and records the elapsed time.
func (r *ScanReport) clear() {
	if r.std.Terminal {
		fmt.Fprint(r.std.Err, output.ClearLine)
	}
	r.Seconds = time.Since(r.began).Seconds()
}

func (r *ScanReport) rate(n uint64, now time.Time) string {
	return output.Thousands(uint64(float64(n) / max(now.Sub(r.began).Seconds(), 0.001)))
}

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
	return fmt.Errorf("problems found: %s", strings.Join(all, ", "))
}

func (r *ScanReport) write(w io.Writer) error {
	elapsed := time.Duration(r.Seconds * float64(time.Second))
	fmt.Fprintf(w, "%s: %s of blocks in %d of %d shards, %d other objects; %s read in %s (%s/s)\n", r.Objects, output.Plural(r.Counts.Objects, "object"),
		r.Shards, r.ShardsAll, r.Strays, output.Plural(r.Footers, "footer"), output.Roughly(elapsed), r.rate(r.Footers, r.began.Add(elapsed)))
	if r.Resumed > 0 {
		fmt.Fprintf(w, "%s skipped, finished by an earlier run\n", output.Plural(uint64(r.Resumed), "shard"))
	}
	for _, warning := range r.Warnings {
		fmt.Fprintln(w, "warning:", output.OneLine(warning))
	}
	counts := output.NewGrid("VERDICT", "OBJECTS")
	for _, verdict := range []rebuild.Verdict{
		rebuild.Indexed, rebuild.Added, rebuild.Missing, rebuild.Compacted, rebuild.Unfinished, rebuild.Repeated, rebuild.Overlapping,
		rebuild.Young, rebuild.Gone, rebuild.Tombstoned, rebuild.Damaged, rebuild.Resized, rebuild.Refused, rebuild.Absent,
		rebuild.Doubled, rebuild.Removed, rebuild.Replaced, rebuild.Dropped, rebuild.Busy, rebuild.Superfluous, rebuild.Quarantined,
	} {
		if n := r.Verdicts[verdict]; n > 0 {
			counts.Row(string(verdict), n)
		}
	}
	named := output.NewGrid("VERDICT", "OBJECT", "WHY")
	slices.SortStableFunc(r.Findings, func(a, b rebuild.Finding) int {
		return cmp.Or(strings.Compare(string(a.Verdict), string(b.Verdict)), strings.Compare(a.Object, b.Object))
	})
	for _, finding := range r.Findings {
		if finding.Verdict != rebuild.Added && finding.Verdict != rebuild.Replaced {
			named.Row(string(finding.Verdict), finding.Object, finding.Detail)
		}
	}
	err := output.WriteAll(w, output.Titled("verdicts", counts), output.Titled("the first objects of each verdict", named))
	if left := r.Removable - int(r.Verdicts[rebuild.Removed]); err == nil && left > 0 {
		_, err = fmt.Fprintf(w, "\n%d of the doubled blocks can be removed: skerry check objects -repair\n", left)
	}
	if err == nil && r.Restore != "" {
		_, err = fmt.Fprintf(w, "\n%s\n", r.Restore)
	}
	if err != nil {
		return err
	}
	return r.writeLeftovers(w)
}

func (r *ScanReport) writeLeftovers(w io.Writer) (err error) {
	unneeded := r.Verdicts[rebuild.Compacted] + r.Verdicts[rebuild.Unfinished] + r.Verdicts[rebuild.Repeated] + r.Verdicts[rebuild.Replaced]
	switch l := r.Leftovers; {
	case l == nil && r.Restore != "" && unneeded > 0:
		_, err = fmt.Fprintln(w, "objects that are no longer needed stay in the bucket; see: skerry check objects -delete-leftovers -dry-run")
	case l == nil:
	case l.Tombstoned > 0:
		_, err = fmt.Fprintf(w, "\n%s of %s (%s) got tombstones: compaction-workers delete them after the deletion delay; see: skerry tombstones list\n",
			output.Thousands(l.Tombstoned), output.Plural(l.Objects, "leftover"), output.Size(l.Bytes))
	case l.Objects > 0:
		_, err = fmt.Fprintf(w, "\n%s (%s) can be deleted: use -confirm remove in place of -dry-run\n", output.Plural(l.Objects, "leftover"), output.Size(l.Bytes))
	default:
		_, err = fmt.Fprintln(w, "\nthere are no leftovers that can be deleted")
	}
	return err
}

// repair removes doubled blocks from the index, and updates the report. A block is doubled if all its profiles are also in other
// blocks. If those other blocks have changed since the scan, the doubled block is kept, and the next check examines it again.
func (r *ScanReport) repair(ctx context.Context, index rebuild.Remover, repeats []rebuild.Repeat) error {
	for _, repeat := range repeats {
		removed, err := rebuild.Remove(ctx, index, repeat)
		if err != nil {
			return err
		}
		if !removed {
			continue
		}
		r.Verdicts[rebuild.Doubled]--
		r.Verdicts[rebuild.Removed]++
		for i := range r.Findings {
			if r.Findings[i].Object == repeat.Object {
				r.Findings[i].Verdict = rebuild.Removed
			}
		}
	}
	return nil
}
