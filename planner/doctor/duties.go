package doctor

import (
	"fmt"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file reports duties that do not get done, whether or not another finding knows why.

func (d *diagnosis) stalls() {
	var all []*nodev1.Stall
	for _, n := range d.live() {
		all = append(all, n.Report.GetStalls()...)
	}
	for _, stall := range nodev1.LongestStalls(all) {
		f := stallFinding(stall)
		if stall.GetObject() != "" && !d.bucketDiffers() {
			f.Command += "; if the logs show that the object is lost or corrupt: " +
				shell.Command("block remove -dry-run -delete-object", stall.GetObject())
		}
		d.findings = append(d.findings, f)
	}
}

func stallFinding(s *nodev1.Stall) *nodev1.Finding {
	whose := "all tenants"
	if s.GetTenant() != "" {
		whose = fmt.Sprintf("tenant %q, and perhaps others", s.GetTenant())
	}
	const logs = "read the logs of the compaction-workers, and check their memory, temporary directory, storage settings and access to the bucket"
	f := &nodev1.Finding{Severity: warning, Code: findingcode.DeletionStalled}
	switch s.GetDuty() {
	case nodev1.Stall_DUTY_REWRITES:
		f.Subject = "deletion of a service"
		f.Cause = "blocks have not been rewritten"
		f.Consequence = "deleted data is hidden, but stays in the bucket, for " + whose
		f.Command = "see why: " + shell.Command("tenants deletions", s.GetTenant()) + "; if it gives no reason, " + logs
		if s.GetObject() != "" {
			f.Cause = "workers have failed to rewrite " + s.GetObject()
			f.Command = logs
		}
	case nodev1.Stall_DUTY_CLEANUP:
		f.Subject = "deletion of objects"
		f.Cause = "no worker has taken the oldest tombstone"
		f.Consequence = "replaced, expired and deleted data stays in the bucket, for " + whose
		f.Command = "check that compaction-workers run: skerry compaction status"
	default:
		f = &nodev1.Finding{
			Severity: warning, Code: findingcode.CompactionStalled, Subject: "compaction", Cause: "workers take jobs, but have not finished them",
			Consequence: "blocks pile up and queries become slower, for " + whose,
			Command:     logs + "; see: skerry compaction jobs; after the repair: skerry compaction retry -all",
		}
	}
	f.Cause += " for " + span(time.Duration(s.GetLasting()))
	if s.GetFailures() > 0 {
		f.Cause += ", with " + count(int(s.GetFailures()), "failed attempt")
	}
	f.Cause += fmt.Sprintf("; the oldest is %s in group %d", s.GetOldest(), s.GetGroupId())
	return f
}

// Adds have stopped if there were more than addsMin, and none for addsPause. After addsForgotten that counts as intended.
// The alert SkerryNoBlocksArrive has the same bounds.
const (
	addsMin       = 360
	addsPause     = 15 * time.Minute
	addsForgotten = 6 * time.Hour
)

// adds reports that writers have gone silent. They do so if they cannot write to the bucket, and then no call fails.
func (d *diagnosis) adds() {
	adds, pause := uint64(0), addsForgotten
	for _, n := range d.Nodes {
		if since := time.Duration(n.Report.GetSinceAdd()); n.Alive && n.Report.GetAdds() > 0 && since < addsForgotten {
			adds += n.Report.GetAdds()
			pause = min(pause, since)
		}
	}
	cause, suspicious := "no block has arrived for "+span(pause), adds > addsMin && pause >= addsPause
	if adds > addsMin && pause >= time.Minute && hasCode(d.findings, findingcode.CompactionStalled) {
		suspicious = true
		cause += ", and jobs fail too, so Pyroscope may have lost its access to the bucket"
	}
	if suspicious {
		d.findings = append(d.findings, &nodev1.Finding{
			Severity: warning, Code: findingcode.AddsStopped, Subject: "cluster", Cause: cause,
			Consequence: "new profiles are missing, for all tenants",
			Command: "unless the senders were stopped on purpose, check that the segment-writers run, and read their logs: " +
				"they must reach the bucket with valid credentials, and the metastore",
		})
	}
}
