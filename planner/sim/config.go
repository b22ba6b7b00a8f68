package sim

import (
	"time"

	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
)

// The invariant checker enforces these limits, regardless of the planner's configuration.
const (
	// Delay is the minimum age of a tombstone that is given to a worker.
	Delay = 15 * time.Minute
	// JobsMax is the number of jobs that may exist.
	JobsMax = 12
)

// Config returns the planner settings for simulations. Jobs are small and the job queue is short, so that a run reaches all
// limits in a few steps.
func Config() schedule.Config {
	config := schedule.Defaults()
	config.Compaction.Levels = []compaction.Level{{BlocksMax: 5, AgeMax: 36 * time.Second}, {BlocksMax: 3, AgeMax: 12 * time.Minute},
		{BlocksMax: 3, AgeMax: 3 * time.Hour}}
	config.Compaction.JobsMax = JobsMax
	config.Compaction.TombstoneDelay = Delay
	config.BackoffMax = time.Hour
	config.AttemptsMax = 0
	return config
}
