package recovery

import (
	"errors"
	"testing"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

func TestForceExemptsOnlyUnreadableGroups(t *testing.T) {
	shown := &backup.Cut{Lost: []uint64{2, 3}, States: map[uint64]*nodev1.PinnedGroup{2: {Applied: 9}, 3: {Applied: 9}}}
	saved := &nodev1.Manifest{Parts: []*nodev1.BackupPart{{Group: &nodev1.PinnedGroup{GroupId: 3, Applied: 8}}}}
	if err := checkSaved(shown, saved, map[uint64]bool{2: true}); !errors.Is(err, errLess) {
		t.Errorf("less was saved of another group: %v", err)
	}
}
