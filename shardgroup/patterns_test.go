package shardgroup_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// awaitDoubtfulLimit waits until doctor warns of a limit with this text.
func awaitDoubtfulLimit(t *testing.T, node *shardgroup.Node, text string) {
	t.Helper()
	wait.For(t, "a warning with "+text, func() bool {
		state, _ := node.Service().ClusterState(t.Context(), &nodev1.ClusterStateRequest{})
		return slices.ContainsFunc(state.GetFindings(), func(f *nodev1.Finding) bool {
			return f.GetCode() == "limits-doubtful" && strings.Contains(f.GetCause(), text) && f.GetConsequence() != "" && f.GetCommand() != ""
		})
	})
}

func TestPatternKeepsDataUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "overrides.yaml")
	writeFile(t, path, "overrides: {an*: {skerry_max_stored_bytes: 1T, ingestion_rate_mb: 4}}\n")
	node, m, clock := openAt(t, func(o *shardgroup.Options) {
		o.OverridesPath = path
		o.RetentionInterval = time.Millisecond
		o.HeartbeatInterval = 10 * time.Millisecond
	})
	add(t, node, m, testBlock(0, "anna", 1, 3))
	add(t, node, m, testBlock(1, "bert", 1, 3))
	clock.advance(40 * 24 * time.Hour)
	approveAsked(t, node)
	wait.For(t, "the removal", func() bool { return !strings.Contains(blocksLeft(t, node), "bert") })
	if left := blocksLeft(t, node); left != "anna" {
		t.Fatalf("left: %s", left)
	}
	plan := planRetention(t, node, 0)
	if len(plan.GetKeep()) != 1 || !strings.Contains(plan.GetKeep()[0].GetReason(), `key "an*"`) ||
		!slices.Equal(plan.GetPeriods().GetPatterns(), []string{"an*"}) {
		t.Errorf("plan %v", plan)
	}
	awaitDoubtfulLimit(t, node, `"an*" of the overrides looks like a pattern`)
	awaitDoubtfulLimit(t, node, "which Pyroscope refuses")

	writeFile(t, path, "overrides: {}\n")
	node.ReloadOverrides()
	approveAsked(t, node)
	wait.For(t, "the removal", func() bool { return blocksLeft(t, node) == "" })
}

func TestDefaultSizeLimitWithoutUnitIsReported(t *testing.T) {
	t.Parallel()
	node, _, _ := openAt(t, func(o *shardgroup.Options) {
		o.HeartbeatInterval = 10 * time.Millisecond
		o.Retention = retention.Defaults()
		o.Retention.Periods.DefaultBytes = 500
	})
	awaitDoubtfulLimit(t, node, "-retention-max-stored-bytes is only 500 bytes")
}
