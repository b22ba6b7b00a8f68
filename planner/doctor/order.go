package doctor

import (
	"cmp"
	"slices"
	"strings"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// urgent lists the findings that stop a duty, each before those that may follow from it. They come before the other
// findings of their severity, because a warning that has stood for weeks must not hide them.
var urgent = strings.Fields(`calls-failing client-refused
	bucket-denied bucket-credentials bucket-clock bucket-region bucket-missing bucket-full bucket-throttled bucket-slow bucket-failing
	bucket-differs bucket-mirrored bucket-not-owned bucket-owner-missing bucket-owner-unknown deletion-not-recorded dead-letters-unseen
	other-metastore adds-by-dead-letters adds-stopped dead-letters-late
	compaction-paused outbox-full transfers-late workers-crashing compaction-stalled compaction-late deletion-stalled`)

// symptoms lists the findings that nodes cause by being down, and followers lists those that mostly have another cause.
// Both come last within their severity.
var (
	symptoms  = []string{"directory-unavailable", "no-leader", "no-quorum", "under-replicated", "replica-lagging", "map-behind"}
	followers = []string{"block-fails-compaction", "backup-old", "placement-rules-old", "retention-overdue"}
)

// CompareFindings orders findings by severity, and then causes before their consequences. It keeps equal codes together.
func CompareFindings(a, b *nodev1.Finding) int {
	rank := func(code string) int {
		if at := slices.Index(urgent, code); at >= 0 {
			return at
		}
		return len(urgent) + one(slices.Contains(followers, code) || slices.Contains(symptoms, code))
	}
	return cmp.Or(cmp.Compare(b.GetSeverity(), a.GetSeverity()), rank(a.GetCode())-rank(b.GetCode()), cmp.Compare(a.GetCode(), b.GetCode()))
}
