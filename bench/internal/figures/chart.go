package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// chartStep measures nothing, so it has no transcript.
const chartStep, chartFile = "chart", "cost.svg"

// chartSizes are the comparisons that the chart shows. Their colours differ in brightness too.
var chartSizes = []struct{ transcript, name, colour string }{
	{"compare-1000000.txt", "a million blocks", "#62bcd0"},
	{"compare-10000000.txt", "ten million blocks", "#0b5563"},
}

// cost is one figure of Skerry, divided by Pyroscope's. Less is better.
type cost struct {
	figure string
	ratio  float64
}

var columnGap = regexp.MustCompile(`  +`)

// readCosts returns the median ratios in the last column of a transcript's table, which are Skerry's. The rates of
// queries become one cost: if the weakest kind has 4 times Pyroscope's rate, a query takes 0.25 of the time.
func readCosts(transcript string) ([]cost, error) {
	_, rows, found := strings.Cut(transcript, "\nFIGURE ")
	header, rows, _ := strings.Cut(rows, "\n")
	if servers := strings.Fields(header); !found || len(servers) < 3 || servers[0] != "pyroscope" {
		return nil, errors.New("there is no comparison with Pyroscope: run the step compare with -pyroscope")
	}
	var costs []cost
	slowest := cost{figure: "time per query, weakest kind"}
	for row := range strings.Lines(rows) {
		columns := columnGap.Split(strings.TrimSpace(row), -1)
		median, _, _ := strings.Cut(columns[len(columns)-1], " ")
		ratio, err := strconv.ParseFloat(median, 64)
		if err != nil || ratio <= 0 {
			return nil, fmt.Errorf("the row %q ends with no ratio", strings.TrimSpace(row))
		}
		figure, _, _ := strings.Cut(columns[0], ",") // A ratio has no unit.
		if strings.HasSuffix(figure, " per second") {
			slowest.ratio = max(slowest.ratio, 1/ratio)
		} else {
			costs = append(costs, cost{figure, ratio})
		}
	}
	return append(costs, slowest), nil
}

// chartOf draws the transcripts in a directory.
func chartOf(dir string) ([]byte, error) {
	var sizes [][]cost
	sameFigure := func(a, b cost) bool { return a.figure == b.figure }
	for _, size := range chartSizes {
		path := filepath.Join(dir, size.transcript)
		transcript, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		costs, err := readCosts(string(transcript))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		if len(sizes) > 0 && !slices.EqualFunc(costs, sizes[0], sameFigure) {
			return nil, fmt.Errorf("%s has other figures than %s: repeat the older one", path, chartSizes[0].transcript)
		}
		sizes = append(sizes, costs)
	}
	return drawCosts(sizes), nil
}

func saveChart(dir string) error {
	svg, err := chartOf(dir)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, chartFile), svg, 0o644)
}

// drawCosts draws a row for each figure, with a bar for each size. The worst figures come first.
func drawCosts(sizes [][]cost) []byte {
	const width, left, right, top, bottom, barHeight, rowHeight = 760, 240, 60, 78, 10, 11, 28
	worst := func(row int) (ratio float64) {
		for _, costs := range sizes {
			ratio = max(ratio, costs[row].ratio)
		}
		return ratio
	}
	rows := make([]int, len(sizes[0]))
	for i := range rows {
		rows[i] = i
	}
	slices.SortStableFunc(rows, func(a, b int) int { return cmp.Compare(worst(b), worst(a)) })
	scale, height := (width-left-right)/max(1, worst(rows[0])), top+len(rows)*rowHeight+bottom

	var svg bytes.Buffer
	draw := func(format string, values ...any) { fmt.Fprintf(&svg, format+"\n", values...) }
	draw(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d"`, width, height)
	draw(`  font-family="sans-serif" font-size="13" fill="#16232e">`)
	draw(`<rect width="100%%" height="100%%" rx="6" fill="#fff"/>`) // The page may be dark.
	const title = "Skerry's cost, divided by that of Pyroscope's metastore"
	draw(`<text x="16" y="26" font-size="15" font-weight="bold">%s</text>`, title)
	for i, size := range chartSizes {
		draw(`<rect x="%d" y="37" width="12" height="12" fill="%s"/>`, 16+i*150, size.colour)
		draw(`<text x="%d" y="48">%s</text>`, 34+i*150, size.name)
	}
	for _, mark := range []cost{{"half", 0.5}, {"the same", 1}} {
		x := left + mark.ratio*scale
		draw(`<path d="M%.1f %dV%d" stroke="#8a97a3" stroke-dasharray="3"/>`, x, top-6, height-bottom)
		draw(`<text x="%.1f" y="%d" text-anchor="middle" fill="#52616e">%s</text>`, x, top-12, mark.figure)
	}
	for place, row := range rows {
		y, figure := top+place*rowHeight, html.EscapeString(sizes[0][row].figure)
		draw(`<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+barHeight+4, figure)
		for i, costs := range sizes {
			length, y, colour := costs[row].ratio*scale, y+i*barHeight, chartSizes[i].colour
			draw(`<rect x="%d" y="%d" width="%.1f" height="%d" fill="%s"/>`, left, y, length, barHeight-1, colour)
			draw(`<text x="%.1f" y="%d" font-size="11">%.2g</text>`, left+length+4, y+barHeight-2, costs[row].ratio)
		}
	}
	draw(`</svg>`)
	return svg.Bytes()
}
