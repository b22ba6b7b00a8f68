package doctor

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
)

// rebuildMargin is how long before the first missing segment a rebuild starts. Another metastore may have had earlier
// segments compacted and deleted, and only the rebuild finds the results.
const rebuildMargin = 24 * time.Hour

// unindexedSegments reports the segments that have reached the bucket but not the index, in one finding for all groups.
func (d *diagnosis) unindexedSegments() {
	var segments uint64
	var writers []string
	first, last, example, atLeast := int64(math.MaxInt64), int64(0), "", ""
	for _, n := range d.live() {
		for _, r := range n.Report.GetUnindexedSegments() {
			segments += r.GetSegments()
			writers = append(writers, r.GetWriters()...)
			last = max(last, r.GetNewest())
			if r.GetOldest() < first {
				first = r.GetOldest()
				example = r.GetExample()
			}
			if r.GetTruncated() {
				atLeast = "at least "
			}
		}
	}
	if segments == 0 {
		return
	}
	cause := fmt.Sprintf("the index lacks %s%s since %s; the last one found is of %s, and the first is %s",
		atLeast, count(segments, "segment"), timeText(first), timeText(last), example)
	if slices.Sort(writers); len(writers) > 0 {
		writers = slices.Compact(writers)
		cause += fmt.Sprintf("; among their segment-writers are %.100q", writers[:min(len(writers), namesMax)])
	}
	// An upload that times out may still succeed. Its segment looks like a lost one, but its clients have retried.
	effect := "queries miss their profiles, without an error, unless clients have sent them again"
	remedy := "first search those writers' logs for failed uploads at that time: their clients have retried, and a rebuild " +
		"would count the profiles twice; if the writers belong to another installation, give that its own -storage.prefix; " +
		"otherwise correct their -metastore.address, stop any other metastore, and add the segments: " +
		shell.Command("rebuild -min-age 0s -since ?", timeText(first-int64(rebuildMargin))) +
		"; to end this warning without adding them: skerry dlq take-over -afresh"
	if m := d.migration(); m != nil {
		effect = "any query that goes to Skerry misses their profiles, without an error"
		remedy = "the mirror does not copy them; " + m.Next
	}
	d.find(warning, findingcode.SegmentsNotIndexed, "cluster", cause, effect, remedy)
}

func timeText(at int64) string { return time.Unix(0, at).UTC().Format(time.RFC3339) }
