package blocks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/migrate/importer"
)

// importProgress shows the progress of an import: continuously on a terminal, and at intervals otherwise.
type importProgress struct {
	std   cli.Streams
	quiet bool // without a terminal, write only notes and no progress lines
	shown time.Time
	step  string
}

// note writes a permanent line, after erasing the progress line.
func (p *importProgress) note(line string) {
	p.clear()
	fmt.Fprintln(p.std.Err, "skerry: "+output.OneLine(line))
}

func (p *importProgress) clear() {
	if p.std.Terminal {
		fmt.Fprint(p.std.Err, output.ClearLine)
	}
}

func (p *importProgress) progress(now importer.Progress) {
	if p.std.Terminal {
		fmt.Fprint(p.std.Err, output.ClearLine+importLine(now))
		return
	}
	if p.quiet || p.step == now.Step && time.Since(p.shown) < output.ImportLineInterval || p.step != now.Step && now.Elapsed < output.ImportLineInterval {
		return
	}
	p.shown, p.step = time.Now(), now.Step
	fmt.Fprintln(p.std.Err, importLine(now))
}

func importLine(now importer.Progress) string {
	rate := float64(now.Done) / max(now.Elapsed, time.Millisecond).Seconds()
	line := fmt.Sprintf("%s: %s", now.Step, output.Thousands(now.Done))
	if now.Total > 0 && now.Done <= now.Total {
		line += fmt.Sprintf(" of %s (%d%%)", output.Thousands(now.Total), 100*now.Done/now.Total)
	}
	line += fmt.Sprintf(", %s/s", output.Thousands(uint64(rate)))
	if left := now.Total - now.Done; now.Total > now.Done && rate > 0 && now.Elapsed >= time.Second {
		line += fmt.Sprintf(", %s left", (time.Duration(float64(left)/rate) * time.Second).Round(time.Second))
	}
	return line
}

// explained adds the same hints to a failed call's error that other commands give.
func (f *importFlags) explained(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", client.ErrInterrupted, err)
	}
	// Use errors.As to get the original status. status.FromError would include the text of the wrapping errors.
	var called interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &called) {
		return err
	}
	answer := called.GRPCStatus()
	failed := &client.Error{Addr: f.client.Addr, Timeout: f.client.Timeout, Status: answer}
	if hint := failed.Hint(); hint != "" {
		return fmt.Errorf("%w; %s", err, hint)
	}
	return err
}

// ImportView is the JSON output of skerry import: the report, and the error if the import failed.
type ImportView struct {
	DryRun bool `json:"dry_run"`
	operation.Preview
	*importer.Report
	Error string `json:"error,omitempty"`
}

func writeImport(std cli.Streams, f *importFlags, report *importer.Report, err error) error {
	if f.client.Format.Value == client.FormatJSON {
		rows := report.Source.Blocks + report.Source.BlockTombstones + report.Source.ShardTombstones
		view := ImportView{DryRun: f.DryRun, Preview: operation.PreviewOf(f.DryRun, rows > 0), Report: report}
		if err != nil {
			view.Error = err.Error()
		}
		return output.WriteJSON(std.Out, view)
	}
	var text strings.Builder
	writeImportSource(&text, report.Source)
	if !f.DryRun && !f.VerifyOnly {
		writeImported(&text, report)
	}
	if v := report.Verified; v != nil {
		writeVerified(&text, v)
	}
	if e := report.Expiring; e.Blocks > 0 {
		fmt.Fprintf(&text, "retention   %s in %s are past their retention period, and will be removed by the next sweeps: see skerry retention plan\n",
			output.Plural(e.Blocks, "block"), output.Plural(e.Shards, "shard"))
	}
	if e := report.AwaitingApproval; e.Blocks > 0 {
		fmt.Fprintf(&text, "retention   %s in %s are past their retention period, and stay until you approve their removal: see skerry retention plan\n",
			output.Plural(e.Blocks, "block"), output.Plural(e.Shards, "shard"))
	}
	if n := len(report.PausedBefore); n > 0 {
		fmt.Fprintf(&text, "compaction  was paused in %s before the import, and stays paused; to resume: skerry compaction resume\n",
			output.Plural(uint64(n), "group"))
	}
	_, failed := io.WriteString(std.Out, text.String())
	return failed
}

func writeImportSource(w io.Writer, s importer.SourceReport) {
	fmt.Fprintf(w, "source      %s", output.Printable(s.Name))
	if s.Index > 0 {
		fmt.Fprintf(w, ", up to term %d, index %d", s.Term, s.Index)
	}
	fmt.Fprintf(w, "\nholds       %s (objects of %s) in %s of %s, %s\n", output.Plural(s.Blocks, "block"), output.Size(s.ObjectBytes),
		output.Plural(s.Shards, "shard"), output.Plural(s.Tenants, "tenant"), output.Plural(s.Partitions, "partition"))
	fmt.Fprintf(w, "to delete   %s of blocks, %d of shards\n", output.Plural(s.BlockTombstones, "tombstone"), s.ShardTombstones)
	fmt.Fprintf(w, "left out    %s, %s awaiting deletion, %s, %s (%d of them without a block)\n", output.Plural(s.DamagedRows, "corrupt row"),
		output.Plural(s.BuriedBlocks, "block"), output.Plural(s.EmptyShards, "empty shard"), count(s.Queued, "queue entry", "queue entries"), s.QueuedStale)
}

func count[N uint32 | uint64](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

func writeImported(w io.Writer, report *importer.Report) {
	b, t := report.Blocks, report.Tombstones
	took := time.Duration(b.Seconds * float64(time.Second))
	rate := uint64(float64(b.Added) / max(b.Seconds, 0.001))
	fmt.Fprintf(w, "added       %s in %s (%s/s), %d already present, %d refused\n", output.Plural(b.Added, "block"), output.Roughly(took),
		output.Thousands(rate), b.Known, b.Refused)
	fmt.Fprintf(w, "tombstones  %d added, %d already present, %d left out, %d refused\n", t.Added, t.Held, t.Live, t.Refused)
}

func writeVerified(w io.Writer, v *importer.VerifyReport) {
	fmt.Fprintf(w, "verified    %d of %s equal, %d missing, %d different, %s that the source does not have\n",
		v.Equal, output.Plural(v.Blocks, "block"), v.Missing, v.Different, output.Plural(v.Others, "block"))
	fmt.Fprintf(w, "checksums   source %s, cluster %s; %s out of %d differ\n", v.SourceSum, v.ClusterSum, output.Plural(v.PlacesDiffer, "shard"), v.Places)
	for _, place := range v.Differences {
		fmt.Fprintf(w, "  %s: %s, %d missing, %d different; checksums %s, %s\n", output.Printable(place.Place),
			output.Plural(place.Blocks, "block"), place.Missing, place.Different, place.SourceSum, place.ClusterSum)
	}
	if more := v.PlacesDiffer - uint64(len(v.Differences)); more > 0 {
		fmt.Fprintf(w, "  and %s\n", output.Plural(more, "more shard"))
	}
}
