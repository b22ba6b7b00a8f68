package fault

import (
	"cmp"
	"fmt"
)

// Unusable returns an error that wraps ErrDataDir and says how to go on without the directory. The node id is empty if
// it is not known. A copy of the directory is no way out: the node would forget votes and entries that it has acknowledged.
func Unusable(dir, nodeID, format string, args ...any) error {
	return fmt.Errorf("%w %s: %w; keep the directory; in a cluster, start a node with an empty one, then run: skerry replace %s; "+
		"for a single server, make a new one: skerry restore -from BACKUP -data-dir DIR",
		ErrDataDir, dir, fmt.Errorf(format, args...), cmp.Or(nodeID, "NODE"))
}
