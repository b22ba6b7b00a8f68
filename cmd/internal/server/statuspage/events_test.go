package statuspage

import (
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/events"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestChartsMarkOnlyImportantEvents(t *testing.T) {
	now := time.Now()
	ago := func(minutes time.Duration) int64 { return now.Add(-minutes * time.Minute).UnixNano() }
	listed := &nodev1.ListEventsResponse{Events: []*nodev1.Event{
		{At: ago(40), Kind: "data", Name: string(events.Routine), Text: "made a backup"},
		{At: ago(30), Kind: "process", Source: "a", Name: string(events.Stopped), Text: "stopping"},
		{At: ago(20), Kind: "warning", Text: "slow query"},
	}}
	marks := marksOf(events.Tell(listed, nil), &frame{Now: now, Details: true}, time.Hour)
	if len(marks) != 1 || marks[0].X != chartWidth/2 || !strings.HasSuffix(marks[0].Title, " UTC Node a was shut down.\n") {
		t.Errorf("got %v", marks)
	}
}
