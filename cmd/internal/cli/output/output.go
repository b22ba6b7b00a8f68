// Package output formats the results of commands: tables and text for people, and JSON for programs.
package output

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
)

// WriteJSON writes one document.
func WriteJSON(w io.Writer, document any) error {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	return encoder.Encode(document)
}

// Grid is a text table whose columns are separated by spaces, without borders.
type Grid struct {
	writer table.Writer
	Rows   []table.Row
}

// NewGrid makes a table without rows.
func NewGrid(columns ...any) *Grid {
	writer := table.NewWriter()
	style := table.StyleDefault
	style.Format.Header = text.FormatDefault
	style.Options = table.OptionsNoBordersAndSeparators
	style.Box.PaddingLeft, style.Box.PaddingRight = "", "  "
	writer.SetStyle(style)
	writer.SuppressTrailingSpaces()
	writer.AppendHeader(columns)
	return &Grid{writer: writer}
}

// Row adds a row. String cells are escaped, because they may hold untrusted text.
func (g *Grid) Row(cells ...any) {
	for i, cell := range cells {
		if words, ok := cell.(string); ok {
			cells[i] = Printable(words)
		}
	}
	g.Rows = append(g.Rows, cells)
}

// Append adds the rows of another grid.
func (g *Grid) Append(other *Grid) { g.Rows = append(g.Rows, other.Rows...) }

// Write writes the table.
func (g *Grid) Write(w io.Writer) error {
	g.writer.AppendRows(g.Rows)
	_, err := fmt.Fprintln(w, g.writer.Render())
	return err
}

// WriteAll writes the parts in order, and stops at the first error.
func WriteAll(w io.Writer, parts ...func(io.Writer) error) error {
	for _, part := range parts {
		if err := part(w); err != nil {
			return err
		}
	}
	return nil
}

// Titled returns a function that writes a table below a title. For an empty table it writes "title: none".
func Titled(title string, table *Grid) func(io.Writer) error {
	return func(w io.Writer) error {
		if len(table.Rows) == 0 {
			_, err := fmt.Fprintf(w, "\n%s: none\n", title)
			return err
		}
		if _, err := fmt.Fprintf(w, "\n%s:\n\n", title); err != nil {
			return err
		}
		return table.Write(w)
	}
}
