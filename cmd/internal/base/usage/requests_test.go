package usage_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestRequestsAreUnknownIfACountWouldMislead(t *testing.T) {
	now := time.Now()
	counted := func(level uint32, due time.Duration) *nodev1.CompactionStatusResponse {
		return &nodev1.CompactionStatusResponse{
			Now: now.UnixNano(), ObjectsPerSecond: new(2.5),
			Levels: []*nodev1.LevelBacklog{{Level: level, DueSince: now.Add(-due).UnixNano()}},
		}
	}
	paused := counted(0, 2*time.Minute)
	paused.Paused = true
	for want, second := range map[string]*nodev1.CompactionStatusResponse{
		"5 <nil>":                    counted(1, time.Hour),
		"which is behind in group 3": counted(0, 2*time.Minute),
		"which is paused in group 3": paused,
		"for less than two minutes":  {Now: now.UnixNano()},
		"group 3 does not respond":   nil,
	} {
		got := fmt.Sprint(usage.ObjectsPerSecond([]*adminv1.GroupCompaction{
			{GroupId: 2, Status: counted(0, 10*time.Second)}, {GroupId: 3, Status: second},
		}))
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
