package result

import (
	"maps"
	"regexp"
	"slices"
)

// Rounds holds the minimum, the median and the maximum of one measured value, over all repetitions of a benchmark step.
type Rounds struct {
	Step   string `json:"step"`
	Target string `json:"target"`
	Detail string `json:"detail"`
	Count  int    `json:"count"`
	Least  uint64 `json:"least"`
	Median uint64 `json:"median"`
	Most   uint64 `json:"most"`
}

var numbered = regexp.MustCompile(`^(.+) [0-9]+$`)

// AllRounds summarizes the details of repeated steps. Steps count as repetitions if their names differ only in a trailing number.
func AllRounds(steps []Step) []Rounds {
	var all []Rounds
	values := map[Rounds][]uint64{}
	for _, s := range steps {
		name := numbered.FindStringSubmatch(s.Name)
		if name == nil {
			continue
		}
		for _, detail := range slices.Sorted(maps.Keys(s.Details)) {
			key := Rounds{Step: name[1], Target: s.Target, Detail: detail}
			if values[key] == nil {
				all = append(all, key)
			}
			values[key] = append(values[key], s.Details[detail])
		}
	}
	for i, key := range all {
		sorted := slices.Sorted(slices.Values(values[key]))
		all[i].Count, all[i].Least, all[i].Most = len(sorted), sorted[0], sorted[len(sorted)-1]
		all[i].Median = sorted[(len(sorted)-1)/2]
	}
	return slices.DeleteFunc(all, func(r Rounds) bool { return r.Count < 2 })
}
