// Package heaviest bounds tables of counters without favouring the entries that came first.
package heaviest

import (
	"cmp"
	"slices"
)

// DropLighterHalf deletes the half of a table that has the lowest weights, rounded up. Ties go in no particular order.
func DropLighterHalf[K comparable, V any, W cmp.Ordered](table map[K]V, weight func(V) W) {
	type weighed struct {
		key    K
		weight W
	}
	all := make([]weighed, 0, len(table))
	for key, value := range table {
		all = append(all, weighed{key, weight(value)})
	}
	slices.SortFunc(all, func(a, b weighed) int { return cmp.Compare(a.weight, b.weight) })
	for _, light := range all[:(len(all)+1)/2] {
		delete(table, light.key)
	}
}
