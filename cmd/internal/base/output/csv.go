package output

import (
	"encoding/csv"
	"fmt"
	"io"
	"regexp"
	"slices"
)

// CSV turns the text output of a command into CSV. The first Grid that is written to it goes to Table. All other text goes to the
// embedded writer, so that warnings are still seen.
type CSV struct {
	io.Writer
	Table io.Writer
	done  bool
}

// WantsCSV reports whether the next Grid would be written as CSV, which has a header even if it has no rows.
func WantsCSV(w io.Writer) bool {
	c, ok := w.(*CSV)
	return ok && !c.done
}

func (c *CSV) writeTable(g *Grid) error {
	c.done = true
	var records [][]string
	for _, row := range slices.Insert(slices.Clone(g.Rows), 0, g.columns) {
		record := make([]string, len(row))
		for i, cell := range row {
			record[i] = fmt.Sprint(cell)
			if words, ok := cell.(string); ok && words != "" {
				record[i] = asText(Printable(words))
			}
		}
		records = append(records, record)
	}
	return csv.NewWriter(c.Table).WriteAll(records)
}

// formula matches what a spreadsheet would run, also if it splits the line at another separator than the comma.
var formula = regexp.MustCompile(`(^|[;,|\t])([\s\pZ"]*[=+\-@])`)

// asText puts an apostrophe before each part of a text that could become a formula (invariant names-stay-text).
func asText(words string) string { return formula.ReplaceAllString(words, "$1'$2") }
