package main

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestChartHasBothSizes(t *testing.T) {
	dir := t.TempDir()
	for i, ratio := range []string{"0.25", "1.5"} {
		transcript := "\nFIGURE  pyroscope  skerry  ratio\ndisk, MiB  4  1  " + ratio + "\nslow per second  1  2  2\n"
		if err := os.WriteFile(filepath.Join(dir, chartSizes[i].transcript), []byte(transcript), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := run(t.Context(), []string{"-results", dir, "chart"}, io.Discard, io.Discard); err != nil {
		t.Fatal(err)
	}
	svg, err := os.ReadFile(filepath.Join(dir, chartFile))
	for _, want := range []string{">disk<", ">0.25<", ">1.5<", ">0.5<"} {
		if !bytes.Contains(svg, []byte(want)) {
			t.Errorf("the chart lacks %s: %v", want, err)
		}
	}
}

func TestChartReadsTheTable(t *testing.T) {
	transcript := func(servers ...string) string {
		samples := map[string][]float64{"pyroscope": {100, 10, 10}, "earlier": {1, 1, 1}, "skerry": {125, 40, 80}}
		var figures table
		for _, server := range servers {
			for i, figure := range []string{"disk, MiB", "slow per second", "fast per second"} {
				figures.add(figure, server, samples[server][i])
				figures.add(figure, server, samples[server][i])
			}
		}
		var out strings.Builder
		if err := figures.write(&out); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	want := []cost{{"disk", 1.25}, {"time per query, weakest kind", 0.25}}
	if got, err := readCosts(transcript("pyroscope", "earlier", "skerry")); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	for _, without := range []string{"", transcript("skerry"), transcript("earlier", "skerry")} {
		if got, err := readCosts(without); err == nil {
			t.Errorf("got %v from a table without Pyroscope:%s", got, without)
		}
	}
}
