package compaction

import (
	"iter"

	"github.com/skerrydb/skerry/planner"
)

// Due describes the jobs of one level that a poll would get now.
type Due struct {
	// Level is the level of the source blocks. Jobs that only delete objects use len(Config.Levels), so that they sort last.
	Level uint32
	Jobs  int
	// Oldest is the earliest time at which the work of any of these jobs was queued. It is undefined if Jobs is 0.
	Oldest planner.Time
}

// Add increases the number of due jobs. The second argument is the time at which the work of the added jobs was queued.
func (d *Due) Add(jobs int, queued planner.Time) {
	if d.Jobs == 0 || queued < d.Oldest {
		d.Oldest = queued
	}
	d.Jobs += jobs
}

// CountDue counts the jobs that Make could create at one level, up to the given limit. It reads only the queues' summaries and the
// batches of failed jobs, not the queued blocks. The count is therefore an estimate if a queue has enough blocks for several jobs.
// It is zero only if Make would create no job.
func CountDue(view View, config Config, now planner.Time, level uint32, limit int) (Due, error) {
	m := maker{view: view, config: config, now: now, jobsMax: limit, outboxFull: map[uint32]bool{}}
	due := Due{Level: level}
	if limit <= 0 {
		return due, nil
	}
	if int(level) >= len(config.Levels) {
		return m.countCleanups(level)
	}
	m.rules = config.Levels[level]
	if err := m.readReturned(level); err != nil {
		return Due{}, err
	}
	for _, batch := range m.returned {
		due.Add(1, batch.NotBefore)
	}
	for key, err := range m.dueKeys(level) {
		if err != nil {
			return Due{}, err
		}
		blocked, err := m.blocked(level, key.Shard)
		if err != nil {
			return Due{}, err
		}
		if !blocked {
			due.Add(max(1, key.Blocks/config.awaited(key)), key.Oldest)
		}
		if due.Jobs >= limit || blocked && m.skip() {
			break
		}
	}
	due.Jobs = min(due.Jobs, limit)
	return due, nil
}

// dueKeys lists the due queues of a level. It first lists the queues whose oldest block has waited longer than AgeMax, and then the
// other queues that have enough blocks for a job. The whole list is thus sorted by the time of each queue's oldest block.
func (m *maker) dueKeys(level uint32) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		cutoff, queued := m.now.Add(-m.rules.AgeMax), false
		for key, err := range m.view.OldestKeys(level) {
			queued = true
			if err == nil && key.Oldest >= cutoff {
				break
			}
			if !yield(key, err) {
				return
			}
		}
		if !queued {
			return
		}
		for key, err := range m.view.FullKeys(level, m.rules.BlocksMax, cutoff) {
			if err == nil && m.config.grows(level) && key.Blocks < m.config.awaited(key) {
				continue
			}
			if !yield(key, err) {
				return
			}
		}
	}
}

// countCleanups counts the jobs without blocks that overdue tombstones would get.
func (m *maker) countCleanups(level uint32) (Due, error) {
	due, tombstones := Due{Level: level}, 0
	if m.config.TombstonesMax == 0 {
		return due, nil
	}
	for tombstone, err := range m.view.Tombstones() {
		if err != nil {
			return Due{}, err
		}
		if due.Jobs == m.jobsMax || !m.config.CleanupDue(tombstone.Since, m.now) {
			break
		}
		if tombstones%m.config.TombstonesMax == 0 {
			due.Add(1, tombstone.Since)
		}
		tombstones++
	}
	return due, nil
}
