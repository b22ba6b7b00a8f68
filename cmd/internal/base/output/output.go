// Package output formats the results of commands: tables and text for people, and JSON and CSV for programs.
package output

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"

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

// Grid is a table. As text, its columns are separated by spaces, without borders.
type Grid struct {
	columns table.Row
	Rows    []table.Row
}

// Bytes and Count are cells that are formatted for people in text, and are plain numbers in CSV.
type (
	Bytes uint64
	Count uint64
)

// NewGrid makes a table without rows.
func NewGrid(columns ...any) *Grid { return &Grid{columns: columns} }

// Row adds a row. String cells are escaped when they are written, because they may hold untrusted text.
func (g *Grid) Row(cells ...any) { g.Rows = append(g.Rows, cells) }

// Append adds the rows of another grid.
func (g *Grid) Append(other *Grid) { g.Rows = append(g.Rows, other.Rows...) }

// Write writes the table: as CSV if w is a CSV that has no table yet, and otherwise as text.
func (g *Grid) Write(w io.Writer) error {
	if WantsCSV(w) {
		return w.(*CSV).writeTable(g)
	}
	writer := table.NewWriter()
	style := table.StyleDefault
	style.Format.Header = text.FormatDefault
	style.Options = table.OptionsNoBordersAndSeparators
	style.Box.PaddingLeft, style.Box.PaddingRight = "", "  "
	writer.SetStyle(style)
	writer.SuppressTrailingSpaces()
	writer.AppendHeader(g.columns)
	for _, row := range g.Rows {
		row = slices.Clone(row)
		for i, cell := range row {
			switch value := cell.(type) {
			case string:
				row[i] = Printable(value)
			case Bytes:
				row[i] = Size(uint64(value))
			case Count:
				row[i] = Thousands(uint64(value))
			}
		}
		writer.AppendRow(row)
	}
	_, err := fmt.Fprintln(w, writer.Render())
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

// Text returns a function that writes a text.
func Text(text string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	}
}

// Titled returns a function that writes a table below a title. For an empty table it writes "title: none".
func Titled(title string, table *Grid) func(io.Writer) error {
	return func(w io.Writer) error {
		if WantsCSV(w) {
			return table.Write(w)
		}
		if len(table.Rows) == 0 {
			return Text("\n" + title + ": none\n")(w)
		}
		return WriteAll(w, Text("\n"+title+":\n\n"), table.Write)
	}
}

// Textf is like Text, with a format.
func Textf(format string, args ...any) func(io.Writer) error {
	return Text(fmt.Sprintf(format, args...))
}
