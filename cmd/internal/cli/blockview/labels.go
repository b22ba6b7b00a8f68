package blockview

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// String formats a label set in selector syntax, sorted by name.
func (l Labels) String() string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(l)) {
		pairs = append(pairs, name+"="+strconv.Quote(l[name]))
	}
	return "{" + strings.Join(pairs, ", ") + "}"
}

// LabelSets returns the distinct label sets of all datasets as text, sorted.
func (b Block) LabelSets() []string {
	distinct := map[string]bool{}
	for _, dataset := range b.Datasets {
		for _, set := range dataset.Labels {
			distinct[set.String()] = true
		}
	}
	return slices.Sorted(maps.Keys(distinct))
}
