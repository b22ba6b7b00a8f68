// Package spelling finds the name that a misspelled word probably means.
package spelling

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// typoBytesMax is the length above which a word is not treated as a typo.
const typoBytesMax = 64

// Nearest returns the candidate that a misspelled word most likely means: the one with the smallest edit distance, or else the
// only one that starts with the word. It returns "" if no candidate is close.
func Nearest(word string, among []string) string {
	word = strings.ToLower(word)
	if len(word) > typoBytesMax {
		return ""
	}
	best, fewest := "", min(3, (len(word)+1)/3)+1
	begun := map[string]bool{}
	for _, known := range among {
		if n := editDistance(word, known); n < fewest {
			best, fewest = known, n
		}
		if len(word) > 2 && strings.HasPrefix(known, word) {
			begun[known] = true
		}
	}
	if best == "" && len(begun) == 1 {
		for only := range begun {
			return only
		}
	}
	return best
}

// similarMax is the number of names that Similar returns at most.
const similarMax = 3

// Similar returns up to three other names that a name of a tenant or service may mean, the nearest first. It ignores case
// and surrounding white space, and also takes the word for a list, or for the start of a name. For example, "shop,Crat " may mean
// shop and cart.
func Similar(word string, among []string) []string {
	meant := strings.FieldsFunc(strings.ToLower(word), func(r rune) bool { return r == ',' || r == '|' })
	distances := map[string]int{}
	for _, part := range meant[:min(len(meant), similarMax)] {
		part = strings.TrimSpace(part)
		most := min(3, (len(part)+1)/3)
		for _, known := range among {
			lower, n := strings.ToLower(strings.TrimSpace(known)), most+1
			if len(part) <= typoBytesMax && max(len(lower)-len(part), len(part)-len(lower)) <= most {
				n = editDistance(part, lower)
			}
			near := n <= most || len(part) > 2 && strings.HasPrefix(lower, part)
			if before, found := distances[known]; near && known != word && (!found || n < before) {
				distances[known] = n
			}
		}
	}
	nearest := slices.SortedFunc(maps.Keys(distances), func(a, b string) int {
		return cmp.Or(cmp.Compare(distances[a], distances[b]), cmp.Compare(a, b))
	})
	return nearest[:min(len(nearest), similarMax)]
}

// editDistance returns the edit distance of two words. Inserting, deleting or replacing a letter, or swapping two adjacent ones, costs 1.
func editDistance(a, b string) int {
	above, row := make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		next := make([]int, len(b)+1)
		next[0] = i
		for j := 1; j <= len(b); j++ {
			wrong := 1
			if a[i-1] == b[j-1] {
				wrong = 0
			}
			next[j] = min(row[j]+1, next[j-1]+1, row[j-1]+wrong)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				next[j] = min(next[j], above[j-2]+1)
			}
		}
		above, row = row, next
	}
	return row[len(b)]
}
