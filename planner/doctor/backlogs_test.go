package doctor

import (
	"strings"
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// If another metastore recovers the bucket's dead letters, doctor must not ask the operator to act.
func TestLettersLeftAlone(t *testing.T) {
	const now = int64(24 * time.Hour)
	for waiting, want := range map[time.Duration]nodev1.Finding_Severity{
		lettersLate - time.Second: nodev1.Finding_SEVERITY_INFO, lettersLate: nodev1.Finding_SEVERITY_WARNING,
	} {
		found := lettersLeftAlone(&nodev1.GetDLQStatusResponse{Now: now, OldestLeft: now - int64(waiting)})
		if found.GetSeverity() != want || !strings.Contains(found.GetCommand(), "skerry dlq take-over") {
			t.Errorf("after %s: %v, want %s", waiting, found, want)
		}
	}
}

// A full outbox stops tenants that have nothing to do with the lost group. Doctor names them, and does not blame the workers.
func TestFullOutboxNamesWhoIsAffected(t *testing.T) {
	full := &nodev1.FullOutboxes{Streams: []uint32{3, 7}, Destinations: []uint64{5}, Tenants: []string{"acme", "zeta"}, TenantCount: 12}
	late := &nodev1.CompactionStatusResponse{Now: int64(time.Hour), Levels: []*nodev1.LevelBacklog{{DueSince: 1}}}
	d := &review{Survey: Survey{
		Transfers: &adminv1.TransferStatusResponse{Groups: []*adminv1.GroupTransfers{
			{GroupId: 2, Status: &nodev1.TransferStatusResponse{Full: full}},
		}},
		Compaction: &adminv1.CompactionStatusResponse{Groups: []*adminv1.GroupCompaction{{GroupId: 2, Status: late}, {GroupId: 3, Status: late}}},
	}}
	d.examineTransfers()
	d.examineCompaction()
	if len(d.findings) != 2 || d.findings[0].GetCode() != "outbox-full" || d.findings[1].GetSubject() != "group 3" {
		t.Fatalf("got %v", d.findings)
	}
	text := d.findings[0].GetCause() + d.findings[0].GetConsequence() + d.findings[0].GetCommand()
	for _, want := range []string{"wait for group 5,", "streams 3, 7", `"acme", "zeta" and 10 more`, "skerry transfers -group 2"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
}
