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

// DeleteUntil returns the command that applies a deletion with its cutoff.
func DeleteUntil(d *raftlogv1.DeletedService) string {
	until := time.UnixMilli(int64(d.GetUntil())).UTC().Format("2006-01-02T15:04:05.000Z")
	if d.GetService() == "" {
		return shell.Command("tenants delete ? -confirm ? -until ?", d.GetTenant(), d.GetTenant(), until)
	}
	both := d.GetTenant() + "/" + d.GetService()
	return shell.Command("tenants delete ? -service ? -confirm ? -until ?", d.GetTenant(), d.GetService(), both, until)
}

// PartlyDeleted says what to do after a deletion has failed halfway.
func PartlyDeleted(d *raftlogv1.DeletedService) string {
	text := "the data may be partly deleted; "
	if d.GetService() == "" {
		text += "if the deletion has begun, the nodes complete it, which skerry usage shows; "
	}
	return text + "to delete the rest, and nothing that was sent since, run: " + DeleteUntil(d)
}

// records reports the problems with the bucket's records of deletions.
func (d *diagnosis) records() {
	var unrecorded, withoutRoom, unreadable alike
	unapplied := map[string]*raftlogv1.DeletedService{}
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
		"let the nodes list and read the objects skerry-record-*, and exempt them from lifecycle rules; replace a damaged "+
			"record with a good copy; run skerry check bucket with the node's settings")
	for _, id := range slices.Sorted(maps.Keys(unapplied)) {
		deletion := unapplied[id]
		d.find(warning, findingcode.DeletionNotApplied, fmt.Sprintf("tenant %q", deletion.GetTenant()),
			"the bucket has the record "+id+", but the index still has data that this deletion covers",
			"queries find deleted data; a rebuild of a new cluster would delete it",
			"check the nodes' -storage settings, because the record may be another installation's; to keep the data, as after "+
				"a trial before a migration, run "+shell.Command("rebuild -leave-out ?", id)+"; to delete it, run "+DeleteUntil(deletion))
	}
}
