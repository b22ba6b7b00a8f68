package disk

import "time"

// State says whether a disk takes writes.
type State int

// The states of a disk, from good to bad.
const (
	Healthy State = iota // probes succeed in time
	Slow                 // syncs are persistently slow, or a probe has been running for longer than SlowAfter
	Stalled              // a probe has been running for longer than StallAfter
	Failed               // the last probe ended with an error
)

func (s State) String() string {
	return [...]string{"healthy", "slow", "stalled", "failed"}[s]
}

// Level says how much space a disk has.
type Level int

// The levels of a disk, from good to bad.
const (
	Normal Level = iota
	Low          // free space is below the soft limit
	Full         // free space is below the hard limit, or a probe failed for lack of space
)

func (l Level) String() string { return [...]string{"normal", "low", "full"}[l] }

// Status is what is known of the disk of a directory.
type Status struct {
	State State
	// Since is when the disk entered its current State.
	Since time.Time
	// Err is why a disk failed, nil in other states.
	Err error
	// Sync is how long syncs have been taking, ignoring short spikes. While a probe is overdue, Sync is at least as long as that
	// probe has been running. Sync is 0 until enough syncs have been measured.
	Sync time.Duration
	// Delay is how long the process has been waiting for a CPU when it wakes, ignoring short spikes. Sync is at least as long.
	Delay time.Duration
	Level Level
	// Exhausted is set if the level is Full although enough bytes are free: the disk lacks inodes, or a probe failed for lack of space.
	Exhausted bool
	// FreeBytes is the space that the node may still use. TotalBytes is the size of the disk, or 0 if the size is not known yet.
	FreeBytes, TotalBytes uint64
}
