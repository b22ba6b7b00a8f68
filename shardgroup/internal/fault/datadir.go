package fault

import (
	"cmp"
	"fmt"

	"github.com/skerrydb/skerry/internal/shell"
)

// These texts never advise restoring a copy of the data directory, because the node would then forget votes and entries that it has
// acknowledged.
const (
	replaceAdvice = "keep this directory; in a cluster, start a node with an empty directory, then run: "
	restoreAdvice = "skerry restore -from BACKUP -data-dir DIR"
)

// WayOut returns advice on how to recover from an unusable data directory. nodeID is empty if it is unknown.
func WayOut(dir, nodeID string) string {
	return fmt.Sprintf("%s%s; for a single server, save what can be read: %s; "+
		"then restore that backup or an earlier one: %s",
		replaceAdvice, shell.Command("replace", cmp.Or(nodeID, "NODE")), shell.Command("backup -data-dir ? -to LOCATION", dir), restoreAdvice)
}

// Unusable returns an error that wraps ErrDataDir and ends with WayOut.
func Unusable(dir, nodeID, format string, args ...any) error {
	return fmt.Errorf("%w %s: %w; %s", ErrDataDir, dir, fmt.Errorf(format, args...), WayOut(dir, nodeID))
}

// Unidentified is like Unusable, for a directory whose identity file is missing, damaged or wrong. Such a directory cannot be
// backed up.
func Unidentified(dir, format string, args ...any) error {
	return fmt.Errorf("%w %s: %w; %sskerry replace NODE; for a single server, restore a backup: %s", ErrDataDir, dir, fmt.Errorf(format, args...), replaceAdvice, restoreAdvice)
}
