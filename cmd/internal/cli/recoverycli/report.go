package recoverycli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// progressLineInterval is the interval between progress lines when the output is not a terminal.
const progressLineInterval = 30 * time.Second

// printer implements recovery.Progress on the streams of a command.
type printer struct{ std cli.Streams }

func (p printer) Step(text string) error {
	_, err := io.WriteString(p.std.Out, text)
	return err
}

func (p printer) Warn(line string) { fmt.Fprintln(p.std.Err, line) }

func (p printer) Copying(work func(backup.Progress) error) error {
	return cli.ShowProgress(p.std, work)
}

func (p printer) CaughtUp(r *recovery.ScanReport) error { return writeReport(p.std.Out, r) }

func (p printer) Scanning(work func(func(rebuild.Counts)) error) error {
	began := time.Now()
	shown, interval, format := began, progressLineInterval, "%s\n"
	if p.std.Terminal {
		interval, format = output.ProgressInterval, output.ClearLine+"%s"
		defer fmt.Fprint(p.std.Err, output.ClearLine)
	}
	return work(func(counts rebuild.Counts) {
		if time.Since(shown) < interval {
			return
		}
		shown = time.Now()
		line := fmt.Sprintf("%d of %d shards, %s, %s read (%s/s), %d added", counts.Shards, counts.ShardsAll, output.Plural(counts.Objects, "object"),
			output.Plural(counts.Footers, "footer"), rate(counts.Footers, shown.Sub(began)), counts.Verdicts[rebuild.Added])
		if counts.ShardsAll == 0 {
			line = "reading the index: " + output.Plural(counts.Entries, "block")
		}
		fmt.Fprintf(p.std.Err, format, line)
	})
}

func rate(n uint64, elapsed time.Duration) string {
	return output.Thousands(uint64(float64(n) / max(elapsed.Seconds(), 0.001)))
}

func (p printer) Survived(cut *backup.Cut) error {
	rows := output.NewGrid("GROUP", "FURTHEST ON NODE", "LOG ENTRY", "WRITTEN", "AGE", "NOT APPLIED", "BLOCKS")
	for _, id := range cut.Lost {
		name, g := fmt.Sprint(id), cut.States[id]
		if id == clusterv1.DirectoryGroup {
			name += " (directory)"
		}
		if g == nil {
			rows.Row(name, "none is left", "", "", "", "", "")
			continue
		}
		at := backup.WrittenAt(g)
		written, age := output.Moment(at), output.Span(time.Since(time.Unix(0, at)))
		if g.GetLagUnknown() {
			written, age = written+" or later", "at most "+age
		}
		rows.Row(name, output.Short(g.GetNodeId()), g.GetApplied(), written, age, g.GetUnapplied(), g.GetBlocks())
	}
	err := rows.Write(p.std.Out)
	p.say("")
	p.say("Writes after each group's LOG ENTRY may be missing. To restore the missing blocks and deletions: skerry rebuild")
	if len(cut.Missing) > 0 {
		p.say("Nothing is left of %s: all their blocks have to come from the bucket.", output.Plural(uint64(len(cut.Missing)), "range"))
	}
	if last := cut.Map.GetCluster().GetBackup(); last.GetId() != "" {
		p.say("The last backup is %s/%s, %s old.", last.GetPlace(), last.GetId(), output.Span(time.Since(time.Unix(0, last.GetTakenAt()))))
	}
	p.say("")
	return err
}

func (p printer) say(format string, args ...any) {
	fmt.Fprintln(p.std.Out, output.OneLine(fmt.Sprintf(format, args...)))
}

func writeReport(w io.Writer, r *recovery.ScanReport) error {
	elapsed := time.Duration(r.Seconds * float64(time.Second))
	fmt.Fprintf(w, "%s: %s of blocks in %d of %d shards, %d other objects; %s read in %s (%s/s)\n", r.Objects, output.Plural(r.Counts.Objects, "object"),
		r.Shards, r.ShardsAll, r.Strays, output.Plural(r.Footers, "footer"), output.Roughly(elapsed), rate(r.Footers, elapsed))
	if r.Resumed > 0 {
		fmt.Fprintf(w, "%s skipped, finished by an earlier run\n", output.Plural(uint64(r.Resumed), "shard"))
	}
	for _, warning := range r.Warnings {
		fmt.Fprintln(w, "warning:", output.OneLine(warning))
	}
	if r.Unproven > 0 {
		fmt.Fprintf(w, "warning: the profiles do not prove the verdict of %s; such objects are not deleted, and WHY has the reasons\n",
			output.Plural(r.Unproven, "object"))
	}
	var parts []func(io.Writer) error
	for _, action := range []rebuild.Action{rebuild.Nothing, rebuild.Delete, rebuild.Add, rebuild.Decide} {
		counts := output.NewGrid("VERDICT", "OBJECTS")
		for _, verdict := range r.Actions[action] {
			counts.Row(string(verdict), r.Verdicts[verdict])
		}
		if len(counts.Rows) > 0 {
			title := strings.Replace("to "+string(action), "to nothing", "no action needed", 1)
			parts = append(parts, output.Titled(title, counts))
		}
	}
	named := output.NewGrid("VERDICT", "OBJECT", "WHY")
	slices.SortStableFunc(r.Findings, func(a, b rebuild.Finding) int {
		return cmp.Or(strings.Compare(string(a.Verdict), string(b.Verdict)), strings.Compare(a.Object, b.Object))
	})
	for _, finding := range r.Findings {
		if finding.Detail != "" || finding.Verdict != rebuild.Added && finding.Verdict != rebuild.Replaced {
			named.Row(string(finding.Verdict), finding.Object, finding.Detail)
		}
	}
	parts = append(parts, output.Titled("the first objects of each verdict", named))
	if len(r.Remedies) > 0 {
		remedies := output.NewGrid("VERDICT", "REMEDY")
		for _, verdict := range slices.Sorted(maps.Keys(r.Remedies)) {
			remedies.Row(string(verdict), r.Remedies[verdict])
		}
		parts = append(parts, output.Titled("what to do", remedies))
	}
	if r.Droppable > 0 {
		parts = append(parts, output.Textf("\n-drop-absent: %s (%s) to remove, %d removed\n",
			output.Plural(r.Droppable, "block"), output.Size(r.DroppableBytes), r.Verdicts[rebuild.Dropped]))
	}
	if left := r.Removable - int(r.Verdicts[rebuild.Removed]); left > 0 {
		parts = append(parts, output.Textf("\n%d of the doubled blocks can be removed: skerry check objects -repair -confirm remove\n", left))
	}
	if r.Restore != "" {
		parts = append(parts, output.Textf("\n%s\n", r.Restore))
	}
	return output.WriteAll(w, append(parts, output.Text(leftoversText(r)))...)
}

// leftoversText summarizes the leftovers, which are objects that the index neither lists nor needs.
func leftoversText(r *recovery.ScanReport) string {
	skipped := r.Verdicts[rebuild.Compacted] + r.Verdicts[rebuild.Unfinished] + r.Verdicts[rebuild.Repeated]
	text := "\nthere are no leftovers that can be deleted\n"
	switch l := r.Leftovers; {
	case l == nil && skipped+r.Verdicts[rebuild.Replaced]+r.Verdicts[rebuild.Expired] > 0:
		return "\nthe bucket has objects that may no longer be needed; see: skerry check objects -leftovers\n"
	case l == nil:
		return ""
	case l.Tombstoned > 0:
		text = fmt.Sprintf("\n%s of %s (%s) got tombstones: compaction-workers delete them after the deletion delay; see: skerry tombstones list\n",
			output.Thousands(l.Tombstoned), output.Plural(l.Objects, "leftover"), output.Size(l.Bytes))
	case l.Objects > 0 && l.LacksAdmin:
		text = fmt.Sprintf("\n%s (%s) can be deleted, but only through Skerry's admin API: give -admin-addr and an operator's "+
			"credentials; for Pyroscope's metastore, list them with -limit and -min-age 24h, which spares the results of "+
			"running jobs, and delete those from the bucket yourself\n",
			output.Plural(l.Objects, "leftover"), output.Size(l.Bytes))
	case l.Objects > 0:
		text = fmt.Sprintf("\n%s (%s) can be deleted: skerry check objects -delete-leftovers -confirm remove\n",
			output.Plural(l.Objects, "leftover"), output.Size(l.Bytes))
	}
	if skipped > 0 {
		text += fmt.Sprintf("kept, because nothing proves that they are not needed: %s\n", output.Plural(skipped, "object"))
	}
	if n := r.Verdicts[rebuild.Tombstoned]; n > 0 {
		text += fmt.Sprintf("still in the bucket, with a tombstone: %s\n", output.Plural(n, "object"))
	}
	return text
}
