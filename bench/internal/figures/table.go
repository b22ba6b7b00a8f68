package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"text/tabwriter"
)

// table collects samples by figure and server, and keeps both in the order of their first samples.
type table struct {
	figures, servers []string
	samples          map[cell][]float64
}

type cell struct{ figure, server string }

func (t *table) add(figure, server string, sample float64) {
	if t.samples == nil {
		t.samples = map[cell][]float64{}
	}
	if !slices.Contains(t.figures, figure) {
		t.figures = append(t.figures, figure)
	}
	if !slices.Contains(t.servers, server) {
		t.servers = append(t.servers, server)
	}
	t.samples[cell{figure, server}] = append(t.samples[cell{figure, server}], sample)
}

// write prints each server's samples, and their ratios to those of the first server in the same rounds.
func (t *table) write(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprint(w, "\nFIGURE\t", t.servers[0])
	for _, server := range t.servers[1:] {
		fmt.Fprint(w, "\t", server, "\tratio")
	}
	for _, figure := range t.figures {
		first := t.samples[cell{figure, t.servers[0]}]
		fmt.Fprint(w, "\n", figure, "\t", summary(first))
		for _, server := range t.servers[1:] {
			samples := t.samples[cell{figure, server}]
			ratios := make([]float64, len(samples))
			for round, sample := range samples {
				ratios[round] = sample / first[round]
			}
			fmt.Fprint(w, "\t", summary(samples), "\t", summary(ratios))
		}
	}
	fmt.Fprintln(w)
	return w.Flush()
}

// summary returns the median, and the range if there are several values.
func summary(values []float64) string {
	sorted := slices.Sorted(slices.Values(values))
	last := len(sorted) - 1
	text := digits((sorted[last/2] + sorted[(last+1)/2]) / 2)
	if last > 0 {
		text += fmt.Sprintf(" (%s-%s)", digits(sorted[0]), digits(sorted[last]))
	}
	return text
}

// digits rounds to three digits, or to a whole number.
func digits(value float64) string {
	if value >= 100 {
		return strconv.FormatFloat(value, 'f', 0, 64)
	}
	return strconv.FormatFloat(value, 'g', 3, 64)
}
