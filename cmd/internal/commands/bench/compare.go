package bench

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/skerrydb/skerry/bench/page"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

func benchCompareCommand() cli.Command {
	return cli.Command{
		Name: "bench compare", Args: "FILE [FILE...]", Summary: "compare result files, and optionally write a report with plots",
		Detail: `Compares each target in the files with the first one, and starts with a conclusion. A figure is better
or worse only if its whole confidence interval is over 10 % away.

The other figures follow, unless the output is a terminal. A 95 % confidence interval needs at least 6
repetitions for a median, and at least 4 of each target for a ratio. "~" marks a ratio that
does not differ significantly from 1. "[?]" means that there are too few repetitions.
`,
		Setup: setUpBenchCompare,
	}
}

func setUpBenchCompare(set *flag.FlagSet) cli.Action {
	report := set.String("html", "", "`FILE` write a self-contained HTML report with plots")
	return func(_ context.Context, std cli.Streams, args []string) error {
		if len(args) == 0 {
			return flags.Usagef("give files that skerry bench wrote with -out")
		}
		var files []*result.File
		for _, path := range args {
			file, err := result.Read(path)
			if err != nil {
				return err
			}
			files = append(files, file)
		}
		sides := result.Sides(args, files)
		rows, err := result.Compare(sides)
		if err != nil {
			return err
		}
		for _, warning := range result.Warnings(sides) {
			fmt.Fprintln(std.Err, "skerry: "+output.OneLine(warning))
		}
		if *report != "" {
			var content bytes.Buffer
			if err := page.Write(&content, sides, rows); err != nil {
				return err
			}
			if err := os.WriteFile(*report, content.Bytes(), 0o644); err != nil {
				return err
			}
		}
		return writeSummary(std.Out, sides, rows, true, func(w io.Writer) error { return writeComparison(w, sides, rows) })
	}
}

// writeSummary writes the conclusion. The details would push it off a screen, so a terminal gets them only if no
// result file has saved them.
func writeSummary(w io.Writer, sides []result.Side, rows []result.Row, saved bool, details func(io.Writer) error) error {
	summary := page.Summarize(sides, rows)
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	for _, line := range append(summary.Lines, "") {
		fmt.Fprintln(table, output.OneLine(line))
	}
	for _, row := range summary.Table {
		for i := range row {
			row[i] = output.OneLine(row[i])
		}
		fmt.Fprintln(table, strings.Join(row, "\t"))
	}
	if saved && cli.IsTerminal(w) {
		details = output.Text("For all figures, pipe the output, or write a report of the -out files: skerry bench compare FILE -html FILE\n")
	}
	return errors.Join(table.Flush(), output.WriteAll(w, output.Text("\n"), details))
}

func writeComparison(w io.Writer, sides []result.Side, rows []result.Row) error {
	columns := []any{"SCENARIO", "METRIC"}
	for i, side := range sides {
		columns = append(columns, output.Printable(side.Name))
		if i > 0 {
			columns = append(columns, "RATIO")
		}
	}
	table := output.NewGrid(columns...)
	for _, row := range rows {
		cells := []any{row.Key.String(), row.Metric.Name + ", " + row.Metric.Unit}
		for i, cell := range row.Cells {
			cells = append(cells, page.Median(cell))
			if i > 0 {
				cells = append(cells, page.Ratio(cell))
			}
		}
		table.Row(cells...)
	}
	return table.Write(w)
}
