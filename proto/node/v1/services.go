package nodev1

import (
	"fmt"
	"math"
	"slices"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// All returns the deletion of the whole tenant, if one is known, followed by those of its services.
func (r *ListServiceDeletionsResponse) All() []*ServiceDeletion {
	if r.GetTenant().GetUntil() == 0 {
		return r.GetDeletions()
	}
	return append([]*ServiceDeletion{r.Tenant}, r.Deletions...)
}

// Hidden reports whether all of a service was deleted, but still counts in sizes.
func (r *ListServiceDeletionsResponse) Hidden(service string) bool {
	return slices.ContainsFunc(r.GetDeletions(), func(d *ServiceDeletion) bool {
		return d.Service == service && d.Window().Whole() && d.Blocks > d.Segments
	})
}

// Window returns the deletion's window.
func (d *ServiceDeletion) Window() raftlogv1.Window {
	return raftlogv1.Window{From: d.GetFrom(), To: d.GetTo()}
}

// Of returns the deletion whose progress this is, given its tenant.
func (d *ServiceDeletion) Of(tenant string) *raftlogv1.DeletedService {
	return &raftlogv1.DeletedService{Tenant: tenant, Service: d.GetService(), Until: d.GetUntil(), From: d.GetFrom(), To: d.GetTo()}
}

// State describes the progress of the deletion in a few words.
func (d *ServiceDeletion) State() string {
	hidden, removed := "hidden, rewriting", "rewritten"
	if d.GetService() == "" {
		hidden, removed = "hidden, compacting segments", "removed"
	}
	switch {
	case d.GetIncomplete():
		return "incomplete"
	case d.GetStopped():
		return "hidden, but no space was freed"
	case d.GetPaused():
		return "hidden, but compaction is paused"
	case d.GetNoWorkers():
		return "hidden, waiting for workers"
	case d.GetBlocks() > 0:
		return hidden
	case d.GetTombstoned() > 0:
		return removed + ", deleting objects"
	case d.GetExpired():
		return removed + ", expired objects stay for a day"
	case d.GetReceipt().GetUnchecked() != "":
		return removed + ", bucket not checked"
	case len(d.GetReceipt().GetRemains()) > 0:
		return removed + ", but objects remain"
	case d.GetReceipt().GetChecked() == 0:
		return removed + ", checking the bucket"
	}
	return "done"
}

// Emptied reports whether all groups have applied the deletion, and know no object that may hold its data.
func (d *ServiceDeletion) Emptied() bool {
	return !d.GetIncomplete() && !d.GetExpired() && d.GetBlocks()+d.GetTombstoned() == 0
}

// Estimate returns the remaining time of the rewrites, or the end of the deletion, as a suffix for State. It is "" if
// that is unknown.
func (d *ServiceDeletion) Estimate() string {
	if d.GetGoneBy() > 0 && d.GetReceipt() != nil {
		return " (bucket checked at " + time.UnixMilli(int64(d.GetGoneBy())).UTC().Format(time.RFC3339) + ")"
	}
	if d.GetRemaining() == 0 || d.GetStopped() || d.GetPaused() || d.GetNoWorkers() {
		return ""
	}
	return fmt.Sprintf(" (about %.0f min left)", math.Ceil(time.Duration(d.GetRemaining()).Minutes()))
}
