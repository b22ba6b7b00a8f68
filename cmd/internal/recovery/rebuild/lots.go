package rebuild

import (
	"encoding/binary"
	"maps"
	"slices"
	"strconv"

	"github.com/skerrydb/skerry/internal/profileids/copies"
)

// lot is a set of one tenant's profiles that are all in exactly the same blocks. There are few lots, because compaction
// takes whole blocks.
type lot struct {
	tenant string
	// services is sorted. profiles counts only those that were read.
	services []string
	profiles int
	// holders have the profiles. keepers are the holders, and those similar blocks that may have taken their place. The
	// index needs one keeper of each lot.
	holders, keepers []*candidate
	similar          []similar
	// twins are the blocks of any level that have equal contents under other ids.
	twins []*candidate
	// unproven are the blocks that have equal totals, where the contents of theirs or of the lot's cannot be read.
	unproven []*candidate
	// repeats lists a holder once for each further attempt that it has. Compaction keeps them all since Pyroscope 2.5.
	repeats []*candidate
	// ambiguous is set if a block that is no holder has other profiles with the same series and times.
	ambiguous bool
	// retried is set if clients have sent the profiles again, and blocks that count have those attempts.
	retried bool
}

// similar is a later block that lacks a lot's profiles, but has others with the same series and times.
type similar struct {
	in       *candidate
	likeness copies.Likeness
	evidence copies.Evidence
}

func (s similar) answer() copies.Answer { return copies.Judge(s.likeness, s.evidence) }

// sourcesOf returns the holders that a result may have been made from.
func (l *lot) sourcesOf(result *candidate) []*candidate {
	return filter(l.holders, func(o *candidate) bool { return o.precedes(result) })
}

// givenUp returns a holder whose profiles an operator has given up, or nil.
func (l *lot) givenUp() *candidate {
	for _, o := range l.holders {
		if o.removal != nil && !o.removal.Duplicate && !o.removal.Overlapping {
			return o
		}
	}
	return nil
}

// loaded is a dataset with its profiles. done marks the profiles that are in a lot.
type loaded struct {
	span
	profiles     copies.Profiles
	done         []bool
	withContents bool
}

// slot holds profiles of one service that have the same series and time.
type slot []copies.Held[*loaded]

// gather returns the slot of a profile in the open datasets, and marks its profiles as done.
func gather(p copies.Profile, open []*loaded) (all slot) {
	for _, d := range open {
		from, to := d.profiles.Around(p)
		for at := from; at < to; at++ {
			d.done[at] = true
			all = append(all, copies.Held[*loaded]{Profile: d.profiles[at], In: d})
		}
	}
	return all
}

// divide puts the profiles of a slot into lots.
func (c *comparison) divide(all slot, service datasetKey) {
	slices.SortStableFunc(all, func(a, b copies.Held[*loaded]) int { return copies.Compare(a.Profile, b.Profile) })
	l := lot{profiles: 1}
	for at, p := range all {
		l.holders = append(l.holders, p.In.of)
		if at+1 < len(all) && p.Likeness(all[at+1].Profile) == copies.Same {
			continue
		}
		l.holders = slices.Compact(l.holders)
		l.keepers = slices.Clone(l.holders)
		for _, other := range all {
			l.noteSimilar(other.In.of, p.Likeness(other.Profile))
		}
		c.note(l, service)
		l = lot{profiles: 1}
	}
}

// noteSimilar notes a block that has a profile with the series and time of the lot's. It is similar if a holder may be its source.
func (l *lot) noteSimilar(in *candidate, likeness copies.Likeness) {
	if slices.Contains(l.holders, in) {
		if likeness == copies.SameContent {
			l.repeats = append(l.repeats, in)
		}
		return
	}
	l.ambiguous = true
	if likeness == copies.SameContent && !slices.Contains(l.twins, in) {
		l.twins = append(l.twins, in)
	}
	if likeness == copies.SameTotal {
		l.unproven = append(l.unproven, in)
	}
	if len(l.sourcesOf(in)) == 0 {
		return
	}
	at, known := slices.BinarySearchFunc(l.similar, in, func(s similar, o *candidate) int { return s.in.number - o.number })
	if !known {
		l.similar = slices.Insert(l.similar, at, similar{in: in})
	}
	l.similar[at].likeness = max(l.similar[at].likeness, likeness)
}

// note adds profiles of a service to the lot that has the same tenant and blocks.
func (c *comparison) note(l lot, service datasetKey) {
	key := make([]byte, 0, 64)
	for _, blocks := range [][]*candidate{l.holders, l.keepers, l.twins, l.unproven, l.repeats} {
		key = binary.AppendUvarint(key, uint64(len(blocks)))
		for _, o := range blocks {
			key = binary.AppendUvarint(key, uint64(o.number))
		}
	}
	key = binary.AppendUvarint(key, uint64(len(l.similar)))
	for _, s := range l.similar {
		key = append(binary.AppendUvarint(key, uint64(s.in.number)), byte(s.likeness))
	}
	key = append(strconv.AppendBool(key, l.ambiguous), service.tenant...)
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.byKey[string(key)]
	if known == nil {
		known = new(l)
		known.tenant, known.profiles = service.tenant, 0
		c.byKey[string(key)] = known
	}
	known.profiles += l.profiles
	if at, found := slices.BinarySearch(known.services, service.name); !found {
		known.services = slices.Insert(known.services, at, service.name)
	}
}

// listLots puts the lots in an order that does not depend on timing, and enters each in its holders.
func (c *comparison) listLots() {
	for _, key := range slices.Sorted(maps.Keys(c.byKey)) {
		l := c.byKey[key]
		c.lots = append(c.lots, l)
		for _, o := range l.holders {
			o.holds = append(o.holds, l)
			o.unproven = append(o.unproven, l.unproven...)
		}
	}
}

func countProfiles(lots []*lot) (n int) {
	for _, l := range lots {
		n += l.profiles
	}
	return n
}
