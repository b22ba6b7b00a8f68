package page

import (
	"fmt"
	"html"
	"strings"

	"github.com/skerrydb/skerry/bench/result"
)

// writeLoads draws latency and backlog against the rate, if any side has searched for its highest load.
func writeLoads(b *strings.Builder, sides []result.Side) {
	const x = "segments per second"
	plots := []*plot{
		{title: "An add, median", x: x, y: "ms", logY: true},
		{title: "The slowest add", x: x, y: "ms", logY: true},
		{title: "A page load, median", x: x, y: "ms", logY: true},
	}
	for level := range len(result.Load{}.Levels) {
		plots = append(plots, &plot{title: fmt.Sprintf("Backlog of level %d", level), x: x, y: "seconds behind"})
	}
	var verdicts strings.Builder
	for _, s := range sides {
		for _, l := range s.File.Loads {
			if l.Target != s.Target {
				continue
			}
			for i, y := range []float64{l.AddP50, l.AddMax, l.PageP50, l.Levels[0].Lag[2], l.Levels[1].Lag[2], l.Levels[2].Lag[2]} {
				plots[i].add(s.Name, l.Rate, y)
			}
			fmt.Fprintf(&verdicts, "<tr><td>%s at %g/s</td><td>%s</td></tr>\n",
				html.EscapeString(s.Name), l.Rate, html.EscapeString(l.Verdict()))
		}
	}
	if verdicts.Len() == 0 {
		return
	}
	b.WriteString("<h2>The highest load</h2>\n<table>" + verdicts.String() + "</table>\n<div class=\"plots\">\n")
	for _, p := range plots {
		b.WriteString("<div>" + p.svg() + "</div>\n")
	}
	b.WriteString("</div>\n")
}
