package doctor

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func cutoffOf(d *raftlogv1.DeletedService) string {
	return time.UnixMilli(int64(d.GetUntil())).UTC().Format("2006-01-02T15:04:05.000Z")
}

// DeleteUntil returns the command that applies a deletion with its cutoff.
func DeleteUntil(d *raftlogv1.DeletedService) string {
	until := cutoffOf(d)
	if d.GetService() == "" {
		return shell.Command("tenants delete ? -confirm ? -until ?", d.GetTenant(), d.GetTenant(), until)
	}
	both := d.GetTenant() + "/" + d.GetService()
	return shell.Command("tenants delete ? -service ? -confirm ? -until ?", d.GetTenant(), d.GetService(), both, until) +
		d.Window().Describe(" -from %s -to %s")
}

// PartlyDeleted says what to do after a deletion has failed halfway.
func PartlyDeleted(d *raftlogv1.DeletedService) string {
	progress := shell.Command("usage -tenant ?", d.GetTenant())
	if d.GetService() != "" {
		progress = shell.Command("tenants deletions ?", d.GetTenant())
	}
	return "the data may be partly deleted; if the deletion has begun, the nodes complete it once all groups respond: see " +
		progress + "; if it has not, delete nothing that was sent since by running: " + DeleteUntil(d)
}

// records reports the problems with the bucket's records of deletions.
func (d *diagnosis) records() {
	var unrecorded, withoutRoom, unreadable alike
	unapplied := map[string]*raftlogv1.DeletedService{}
	begun, spanned := map[string]bool{}, map[string]bool{}
	for _, n := range d.live() {
		const unwritten = "the record of a deletion cannot be written into the bucket: "
		if why := n.Report.GetRecordError(); n.Report.GetRecordLacksRoom() {
			withoutRoom.add(n.ID, unwritten+why)
		} else if why != "" {
			unrecorded.add(n.ID, unwritten+why)
		}
		if why := n.Report.GetRecordsError(); why != "" {
			unreadable.add(n.ID, "the bucket's records of deletions cannot be read: "+why)
		}
		maps.Copy(unapplied, n.Report.GetUnappliedDeletions())
		for id, state := range n.Report.GetUnappliedStates() {
			begun[id] = begun[id] || state.GetBegun()
			spanned[id] = spanned[id] || state.GetSpanned()
		}
	}
	d.findAlike(unrecorded, warning, findingcode.DeletionNotRecorded,
		"a restore would bring the deleted data back, and the groups that know the deletion have no objects deleted",
		"let the nodes write the objects skerry-record-*; run skerry check bucket with the node's settings")
	d.findAlike(withoutRoom, warning, findingcode.DeletionNotRecorded,
		"the bucket takes no writes and may be full, so objects are deleted without the record; "+
			"until it is written, a restore would bring back what is left of the deleted data",
		"if the bucket is full, keep compaction-workers running: they start to delete the objects 15 minutes after the deletion, "+
			"and the nodes write the record once there is room; otherwise run skerry check bucket with the node's settings")
	d.findAlike(unreadable, warning, findingcode.RecordsUnreadable, "no restore, recovery or rebuild can complete",
		"let the nodes list and read the objects skerry-record-*, and exempt them from lifecycle rules; replace a corrupt "+
			"record with a good copy; run skerry check bucket with the node's settings")
	for _, id := range slices.Sorted(maps.Keys(unapplied)) {
		d.unappliedDeletion(id, unapplied[id], begun[id], spanned[id])
	}
}

// unappliedDeletion prints only the commands that work: a deletion that has begun cannot be left out, and none can be
// completed once a block spans its cutoff.
func (d *diagnosis) unappliedDeletion(id string, deletion *raftlogv1.DeletedService, begun, spanned bool) {
	subject := fmt.Sprintf("tenant %q", deletion.GetTenant())
	if service := deletion.GetService(); service != "" {
		subject = fmt.Sprintf("service %q of %s", service, subject) + deletion.Window().Describe(", from %s to %s")
	}
	deleteIt := "to delete the data, run " + DeleteUntil(deletion) + "; its -addr must be a router with -tenants.allow-delete"
	if spanned {
		deleteIt = "a block has data from before and after the cutoff, " + cutoffOf(deletion) + ", and can only be deleted whole: " +
			"wait until it expires, or give up the later data and repeat the deletion"
	}
	if begun {
		d.find(warning, findingcode.DeletionNotApplied, subject,
			"a deletion was interrupted, and the nodes have not completed it",
			"queries find a part of the deleted data; the nodes complete a deletion only while that cannot cost later data", deleteIt)
		return
	}
	d.find(warning, findingcode.DeletionNotApplied, subject,
		"the bucket has the record "+id+", but the index still has data that this deletion covers",
		"queries find deleted data; a rebuild of a new cluster would delete it",
		"check the nodes' -storage settings, because the record may be another installation's; to keep the data, as after "+
			"a trial before a migration, run "+shell.Command("rebuild -leave-out ?", id)+"; "+deleteIt)
}
