package index

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/skerrydb/skerry/proto/selector"
	typesv1 "github.com/skerrydb/skerry/proto/types/v1"
)

// valueOf returns a label's value in a label set. If the label name occurs more than once, the first occurrence counts.
func valueOf(set []int32, name int32) (int32, bool) {
	for i := 0; i+1 < len(set); i += 2 {
		if set[i] == name {
			return set[i+1], true
		}
	}
	return 0, false
}

// compiledMatcher is a label matcher translated to one shard's string numbers. It evaluates a regexp only once per value.
type compiledMatcher struct {
	matcher       *labels.Matcher
	needsPresence bool
	name          int32
	// value identifies the string that an = or != matcher compares with, by its number in the shard's dictionary.
	value int32
	// others holds the operands of further != matchers on the same label.
	others map[int32]struct{}
	// values caches the result of =~ or !~ for each label value.
	values map[int32]bool
}

// compile translates the matchers for a shard. It reports false if no label set
// of the shard can satisfy them.
func compile(t terms, matchers []*labels.Matcher) ([]compiledMatcher, bool) {
	compiled := make([]compiledMatcher, 0, len(matchers))
	excluding := map[int32]int{} // the != matchers of a label name are merged into one; this is its index in compiled
	for _, matcher := range matchers {
		c := compiledMatcher{matcher: matcher, needsPresence: selector.NeedsPresence(matcher), name: t.number(matcher.Name)}
		if c.name == absent {
			if c.needsPresence {
				return nil, false
			}
			continue // no label set of the shard has this label, so a != or !~ matcher always passes
		}
		switch matcher.Type {
		case labels.MatchEqual, labels.MatchNotEqual:
			c.value = t.number(matcher.Value)
			if c.value == absent {
				if c.needsPresence {
					return nil, false
				}
				continue // no label set of the shard has this value, so a != matcher always passes
			}
			if matcher.Type == labels.MatchNotEqual {
				if at, some := excluding[c.name]; some {
					compiled[at].exclude(c.value)
					continue
				}
				excluding[c.name] = len(compiled)
			}
		default:
			c.values = map[int32]bool{}
		}
		compiled = append(compiled, c)
	}
	return compiled, true
}

func (m *compiledMatcher) exclude(value int32) {
	if m.others == nil {
		m.others = map[int32]struct{}{}
	}
	m.others[value] = struct{}{}
}

// satisfies reports whether a label set passes all matchers.
func satisfies(t terms, set []int32, matchers []compiledMatcher) bool {
	for i := range matchers {
		m := &matchers[i]
		value, present := valueOf(set, m.name)
		if !present {
			if m.needsPresence {
				return false
			}
			continue
		}
		if !m.matches(t, value) {
			return false
		}
	}
	return true
}

func (m *compiledMatcher) matches(t terms, value int32) bool {
	switch m.matcher.Type {
	case labels.MatchEqual:
		return value == m.value
	case labels.MatchNotEqual:
		_, excluded := m.others[value]
		return value != m.value && !excluded
	}
	matched, known := m.values[value]
	if !known {
		matched = m.matcher.Matches(t.strings[value])
		m.values[value] = matched
	}
	return matched
}

// selectSeries returns those series of the given tenants that satisfy the matchers, or nil if there are none.
func selectSeries(t terms, tenants *tenantNumbers, matchers []*labels.Matcher) *seriesSet {
	compiled, possible := compile(t, matchers)
	if !possible || len(tenants.numbers) == 0 {
		return nil
	}
	selected := newSeriesSet(t.series.len())
	t.of(tenants, func(number int32) {
		if satisfies(t, t.series.set(number), compiled) {
			selected.add(number)
		}
	})
	if selected.count == 0 {
		return nil
	}
	return selected
}

// keeper collects the datasets of a block that a query selects, with the labels that the query requests.
type keeper struct {
	terms terms
	// selected holds the label sets to keep. Nil stands for all.
	selected *seriesSet
	names    []int32 // string numbers of the label names to keep; -1 if the shard lacks the name
	room     uint64
	kept     []keptDataset
	// labels is the backing buffer for the kept labels of the current block.
	labels []int32
}

func newKeeper(t terms, selected *seriesSet, names []string) *keeper {
	k := &keeper{terms: t, selected: selected}
	for _, name := range names {
		k.names = append(k.names, t.number(name))
	}
	return k
}

// reset prepares for the next block. The parameter room is the maximum size of that block's labels, in bytes.
func (k *keeper) reset(room uint64) {
	k.kept, k.labels, k.room = k.kept[:0], k.labels[:0], room
}

// dataset keeps the dataset d if the query selects at least one of its label sets. If the query requests no label names, the kept
// dataset has no labels. Otherwise it has the selected label sets, in stored order. Each label set is reduced to the requested
// labels, in the order of the request, and may become empty.
func (k *keeper) dataset(d dataset) error {
	matched := false
	first := len(k.labels)
	fits, known := true, true
	d.each(func(number int32) bool {
		known = int(number) < k.terms.series.len()
		if !known {
			return false
		}
		if k.selected != nil && !k.selected.has(uint64(number)) {
			return true
		}
		matched = true
		if len(k.names) == 0 {
			return false
		}
		k.project(k.terms.series.set(number))
		// A query can repeat a label name many times, which inflates the result. So check the result's size after each label set.
		// Each string reference takes at least one byte in the response.
		fits = uint64(len(k.labels)) <= k.room
		return fits
	})
	switch {
	case !known:
		return errUnknownSeries
	case !fits:
		return ErrTooLarge
	}
	if matched {
		k.kept = append(k.kept, keptDataset{d, k.labels[first:len(k.labels):len(k.labels)]})
	}
	return nil
}

func (k *keeper) project(set []int32) {
	count := len(k.labels)
	k.labels = append(k.labels, 0)
	for _, name := range k.names {
		if value, present := valueOf(set, name); present {
			k.labels = append(k.labels, name, value)
			k.labels[count]++
		}
	}
}

// appendProjectionKey appends a map key that uniquely identifies a list of values.
func appendProjectionKey(key []byte, values []string) []byte {
	for _, value := range values {
		// Prefix each value with its length, because a value may contain any separator byte.
		key = binary.AppendUvarint(key, uint64(len(value)))
		key = append(key, value...)
	}
	return key
}

// distinctProjections collects the response to a label query: the distinct combinations of values of the requested labels.
type distinctProjections struct {
	names []string
	// grown is called with the encoded size of the response each time it grows.
	grown  func(bytes uint64) error
	bytes  uint64
	values map[string][]string
}

// pairOverhead is the minimum protobuf overhead of a label pair, in addition to its two strings.
const pairOverhead = 6

// add records the label values of one result, unless they are already known. The key must come from appendProjectionKey.
func (d *distinctProjections) add(key string, values []string) error {
	if _, known := d.values[key]; known {
		return nil
	}
	for i, value := range values {
		d.bytes += uint64(len(d.names[i]) + len(value) + pairOverhead)
	}
	d.values[key] = values
	return d.grown(d.bytes)
}

// sorted returns the collected label sets in sorted order. All of them have the same names in the same order, so comparing the values is enough.
func (d *distinctProjections) sorted() []*typesv1.Labels {
	all := slices.AppendSeq(make([][]string, 0, len(d.values)), maps.Values(d.values))
	slices.SortFunc(all, slices.Compare)
	answer := make([]*typesv1.Labels, len(all))
	for i, values := range all {
		answer[i] = &typesv1.Labels{Labels: make([]*typesv1.LabelPair, len(values))}
		for j, value := range values {
			answer[i].Labels[j] = &typesv1.LabelPair{Name: d.names[j], Value: value}
		}
	}
	return answer
}
