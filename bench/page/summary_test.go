package page

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/bench/result"
)

func TestSummaryConcludes(t *testing.T) {
	file := func(flag string, wrong uint64, rates ...float64) *result.File {
		f := &result.File{Command: []string{"skerry", "bench", "suite", "-size=tiny", flag}, Targets: []result.Target{{}}}
		for _, rate := range rates {
			r := result.Run{Scenario: "write"}
			r.Answered = 10
			r.Wrong = wrong
			r.Throughput = rate
			f.Runs = append(f.Runs, r)
		}
		return f
	}
	for want, other := range map[string]*result.File{
		"Differs: -groups is the default in a, 8 in b.": file("-groups=8", 0, 1),
		"Differs: neither":                                      file("-out=b", 0, 1),
		"Run: skerry bench suite -size=tiny, ":                  file("-groups=8", 0, 1),
		"b is better than a in 1 of 1 figures, and worse in 0.": file("", 0, 200, 201, 202, 203),
		"(-49 %, worse)":                                        file("", 0, 50, 51, 52, 53),
		"(+5 %, within the noise)":                              file("", 0, 105, 106, 107, 108),
		"do not differ beyond the noise":                        file("", 0, 50, 200, 201, 202),
		"-repeat 4 or more":                                     file("", 0, 200),
		"in b, 4 were wrong":                                    file("", 1, 200, 201, 202, 203),
		"because a run has failed":                              file("", 1, 200, 201, 202, 203),
	} {
		sides := result.Sides([]string{"a", "b"}, []*result.File{file("-out=a", 0, 100, 101, 102, 103), other})
		rows, err := result.Compare(sides)
		if got := fmt.Sprint(Summarize(sides, rows)); err != nil || !strings.Contains(got, want) {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
	if got := judge(result.Metric{Name: "p50"}, result.Cell{Ratio: result.Interval{Estimate: 2, Low: 2, High: 2}}); got != worse {
		t.Errorf("twice the latency is %s", got)
	}
}
