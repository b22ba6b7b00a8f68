package shardgroup

import (
	"time"

	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Errors of a node and its groups, for errors.Is. Package fault says what each means.
var (
	ErrNotReady     = fault.ErrNotReady
	ErrOverloaded   = fault.ErrOverloaded
	ErrAmbiguous    = fault.ErrAmbiguous
	ErrTooSlow      = fault.ErrTooSlow
	ErrNotHere      = fault.ErrNotHere
	ErrBadRequest   = fault.ErrBadRequest
	ErrUnwanted     = fault.ErrUnwanted
	ErrOtherCluster = fault.ErrOtherCluster
	ErrUnwise       = fault.ErrUnwise
	ErrRefused      = fault.ErrRefused
	ErrRemoved      = fault.ErrRemoved
	ErrRetired      = fault.ErrRetired
	ErrDataDir      = fault.ErrDataDir
)

// RemovedAt returns when the node was removed that an error with ErrRemoved is about; false
// if it does not say.
func RemovedAt(err error) (time.Time, bool) { return fault.RemovedAt(err) }

// SetAside makes room for a new node in the data directory of one that its cluster removed:
// all that the old one left goes into a folder within, which it returns. Nothing is deleted.
// After a crash it goes on where it was.
func SetAside(dir string) (string, error) { return cluster.SetAside(dir) }

// Retire is SetAside for a node that failed with ErrRetired, and was closed. The new node waits for a cluster, whatever
// its options say, and keeps the default folder of objects.
func Retire(dir string) (string, error) { return cluster.Retire(dir) }
