package rebuild

import (
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/migrate/copies"
)

// This file finds the evidence that package copies needs for profiles that a result lacks, although it has others with
// the same series and time.

// job identifies the results of one compaction job, which share their level and the time in their ids.
type job struct {
	level uint32
	time  uint64
}

func jobOf(result *object) job { return job{result.level(), result.location.ID.Time()} }

// noteDrops sets lot.evidence. Footers name no sources. But a block that shares a profile with one of a job's results
// is a source. And jobs take blocks in order, so one between two sources shows what the workers do with repeats.
func noteDrops(lots []*lot) {
	sources, newest := map[job]map[*object]bool{}, map[job]uint64{}
	for _, l := range lots {
		for _, result := range l.holders {
			for _, o := range l.holders {
				if j := jobOf(result); o.precedes(result) {
					if sources[j] == nil {
						sources[j] = map[*object]bool{}
					}
					sources[j][o] = true
					newest[j] = max(newest[j], o.location.ID.Time())
				}
			}
		}
	}
	workersDrop := false
	for _, l := range lots {
		for i, s := range l.similar {
			j := jobOf(s.in)
			for _, o := range filter(l.holders, func(o *object) bool { return o.precedes(s.in) }) {
				made := o.location.ID.Time()
				between := s.likeness == copies.SameValue && j.time <= made && made <= newest[j]
				if sources[j][o] || between {
					l.similar[i].evidence.Source = true
					workersDrop = true
					oppose(o, s.in)
				}
			}
		}
	}
	for _, l := range lots {
		for i := range l.similar {
			s := &l.similar[i]
			s.evidence.WorkersDrop = workersDrop
			if s.answer() != copies.No {
				l.keepers = append(l.keepers, s.in)
			}
		}
	}
}

// similar is a later block that lacks a lot's profiles, but has others with the same series and times.
type similar struct {
	in       *object
	likeness copies.Likeness
	evidence copies.Evidence
}

func (s similar) answer() copies.Answer { return copies.Judge(s.likeness, s.evidence) }

// undecided reports whether only the operator can say if the chosen blocks have a lot's profiles.
func (l *lot) undecided() bool {
	surely := func(s similar) bool { return s.in.chosen && s.answer() == copies.Yes }
	maybe := func(s similar) bool { return s.in.chosen && s.answer() == copies.Unknown }
	return !slices.ContainsFunc(l.holders, isChosen) && !slices.ContainsFunc(l.similar, surely) &&
		slices.ContainsFunc(l.similar, maybe)
}
