// Package mirrorstate describes the start of the object in which skerry mirror keeps its state. Nodes read that part, so
// that skerry doctor and the status page can show a migration.
package mirrorstate

// Name is the name of the object.
const Name = "skerry-mirror.json"

// Phase says how far a migration has come. Phases are stored, so their values must not change.
type Phase string

// A migration goes through the phases in this order. It returns to an earlier one if clients return to the source.
const (
	// Copying lasts until the mirror's process has completed a full pass.
	Copying Phase = "copying"
	// Following means that the copy is complete, but that the source has compacted lately.
	Following Phase = "following"
	// InSync means that the source has stopped compacting, and that a later full pass has found no difference.
	InSync Phase = "in-sync"
	// SourceIdle is like InSync, and the source gets no segments either.
	SourceIdle Phase = "source-idle"
	// Verifying means that skerry mirror finish waits for the source's clients to leave, or compares all blocks.
	Verifying Phase = "verifying"
	// Verified means that Skerry has all blocks, and that Pyroscope's metastore is to be stopped.
	Verified Phase = "verified"
	// Finished ends the way back to Pyroscope's metastore.
	Finished Phase = "finished"
	// NeedsOperator can interrupt any phase. The mirror's output says why.
	NeedsOperator Phase = "needs-operator"
)
