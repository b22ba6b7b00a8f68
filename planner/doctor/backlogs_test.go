package doctor

import (
	"strings"
	"testing"
	"time"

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
