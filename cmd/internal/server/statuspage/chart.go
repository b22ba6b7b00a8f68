package statuspage

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/events"
)

const (
	// The size of a chart in SVG coordinates. The browser scales the chart to fit.
	chartWidth, chartHeight = 600, 100
	// The line of a chart shows a gap where two samples are more than chartGap apart.
	chartGap = 5 * sampleInterval / 2
	// minChartSpan is the shortest time that a chart covers.
	minChartSpan = time.Minute
)

// chart is one series over time.
type chart struct {
	Title, Unit string
	// Latest is the last value, Top is the maximum of the vertical axis, and Span is the time that the horizontal axis covers.
	Latest, Top string
	Span        time.Duration
	// Line and Area are SVG paths.
	Line, Area string
}

// newChart plots one value from each sample, as selected by the given function. Negative values are left out.
func newChart(title, unit string, samples []sample, now time.Time, value func(sample) float64) chart {
	c := chart{Title: title, Unit: unit, Latest: "–", Span: minChartSpan}
	highest := 0.0
	for _, s := range samples {
		highest = max(highest, value(s))
	}
	top := roundUp(highest)
	c.Top = number(top)
	if len(samples) == 0 {
		return c
	}
	c.Span = min(now.Sub(samples[0].at).Truncate(time.Minute)+time.Minute, historyLength)
	var line, area strings.Builder
	var last time.Time
	endRun := func() {
		if !last.IsZero() {
			fmt.Fprintf(&area, "V%dZ", chartHeight)
		}
		last = time.Time{}
	}
	for _, s := range samples {
		if value(s) < 0 || s.at.Sub(last) > chartGap {
			endRun()
		}
		if value(s) < 0 || now.Sub(s.at) > c.Span {
			continue
		}
		x, y := chartWidth*(1-now.Sub(s.at).Seconds()/c.Span.Seconds()), chartHeight*(1-value(s)/top)
		if last.IsZero() {
			fmt.Fprintf(&line, "M%.1f %.1f", x, y)
			fmt.Fprintf(&area, "M%.1f %d", x, chartHeight)
		}
		fmt.Fprintf(&line, "L%.1f %.1f", x, y)
		fmt.Fprintf(&area, "L%.1f %.1f", x, y)
		last = s.at
	}
	if now.Sub(last) <= chartGap {
		c.Latest = number(value(samples[len(samples)-1]))
	}
	endRun()
	c.Line, c.Area = line.String(), area.String()
	return c
}

// eventMark is a vertical line in the charts. Its title lists the events at that place.
type eventMark struct {
	X     int
	Title string
}

// Events within markWidth share a mark, whose title lists at most markEvents of them.
const markWidth, markEvents = 10, 5

// marksOf marks the lines of the story, apart from the warnings of logs, in charts that cover the given time.
func marksOf(story []*events.Line, f *frame, span time.Duration) (marks []eventMark) {
	for _, line := range story {
		e := line.First
		x := int(chartWidth * (1 - f.Now.Sub(time.Unix(0, e.GetAt())).Seconds()/span.Seconds()))
		if x < 0 || x > chartWidth || e.GetKind() == string(events.Warning) {
			continue
		}
		if len(marks) == 0 || x-marks[len(marks)-1].X >= markWidth {
			marks = append(marks, eventMark{X: x})
		}
		about := e.GetKind()
		if f.Details {
			about = line.Text
		}
		if m := &marks[len(marks)-1]; strings.Count(m.Title, "\n") < markEvents {
			m.Title += fmt.Sprintf("%s %.200s\n", e.Time(), text(about))
		}
	}
	return marks
}

// roundUp returns the smallest number in the series 1, 2, 5, 10, 20, ... that leaves some room above a value.
func roundUp(value float64) float64 {
	value = max(1.05*value, 1)
	power := math.Pow(10, math.Floor(math.Log10(value)))
	for _, factor := range []float64{1, 2, 5} {
		if value <= factor*power {
			return factor * power
		}
	}
	return 10 * power
}
