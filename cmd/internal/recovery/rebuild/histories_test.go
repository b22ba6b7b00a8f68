package rebuild_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var histories = flag.Int("histories", 150, "seeds of TestHistoriesDoubleNothing")

// attempt is one delivery of a push. The attempts of a push have the same second.
type attempt struct {
	tenant  string
	second  int
	newID   bool
	segment int
}

// pastBlock is a block of a history. Its name says which job has written it, as the id of a real result does.
type pastBlock struct {
	name                   string
	level, second, written int
	data                   []attempt
	backedUp, deleted      bool
}

// history is the life of a shard whose clients retry, and whose jobs fail. Its workers keep all attempts.
type history struct {
	*rand.Rand
	now, backup int
	blocks      []*pastBlock
	index       []*pastBlock
	sent        []attempt
}

func (h *history) addSegment() {
	h.now++
	b := &pastBlock{name: fmt.Sprint("s", h.now), second: h.now, written: h.now}
	for _, tenant := range []string{"a", "b"} {
		if h.IntN(2) == 0 {
			b.data = append(b.data, attempt{tenant, h.now, false, h.now})
		}
	}
	for _, first := range h.sent {
		if first.second == h.now-1 && h.IntN(2) == 0 {
			b.data = append(b.data, attempt{first.tenant, first.second, h.IntN(4) == 0, h.now})
		}
	}
	if len(b.data) > 0 {
		h.sent = append(h.sent, b.data...)
		h.blocks, h.index = append(h.blocks, b), append(h.index, b)
	}
}

// compact runs a job over the oldest blocks of a queue. One in two fails, perhaps after it has written some results.
func (h *history) compact() {
	like := h.index[h.IntN(len(h.index))]
	sources := slices.DeleteFunc(slices.Clone(h.index), func(b *pastBlock) bool {
		return b.level != like.level || b.level > 0 && b.data[0].tenant != like.data[0].tenant
	})
	slices.SortFunc(sources, func(a, b *pastBlock) int { return a.second - b.second })
	sources = sources[:1+h.IntN(len(sources))]
	name, byTenant := "", map[string][]attempt{}
	for _, source := range sources {
		name += source.name
		for _, a := range source.data {
			byTenant[a.tenant] = append(byTenant[a.tenant], a)
		}
	}
	h.now++
	fails := like.level == 3 || h.IntN(2) == 0
	for _, tenant := range slices.Sorted(maps.Keys(byTenant)) {
		if like.level == 3 || fails && h.IntN(3) == 0 {
			break
		}
		result := &pastBlock{name: tenant + "(" + name + ")", level: like.level + 1, second: sources[0].second}
		if i := slices.IndexFunc(h.blocks, func(b *pastBlock) bool { return b.name == result.name }); i >= 0 {
			result = h.blocks[i]
		} else {
			h.blocks = append(h.blocks, result)
		}
		result.data, result.written = byTenant[tenant], h.now
		if !fails {
			h.index = append(h.index, result)
		}
	}
	if !fails {
		h.index = slices.DeleteFunc(h.index, func(b *pastBlock) bool { return slices.Contains(sources, b) })
		for _, source := range sources {
			source.deleted = h.IntN(2) == 0
		}
	}
}

func newHistory(seed uint64) *history {
	h := &history{Rand: rand.New(rand.NewPCG(seed, 0))}
	for len(h.index) == 0 {
		h.addSegment()
	}
	steps := 3 + h.IntN(10)
	saveAt := h.IntN(steps)
	for step := range steps {
		if h.IntN(2) == 0 {
			h.addSegment()
		} else {
			h.compact()
		}
		if step == saveAt {
			h.backup = h.now
			for _, b := range h.index {
				b.backedUp = true
			}
		}
	}
	return h
}

// script returns the input of runScript. The function indexed selects the blocks that the index has before the command.
func (h *history) script(command string, indexed func(*pastBlock) bool) string {
	var lines []string
	for _, b := range h.blocks {
		line := fmt.Sprintf("%s L%d @%d written=%d", b.name, b.level, b.second, b.written)
		rows := map[string][]string{}
		for _, a := range slices.SortedFunc(slices.Values(b.data), func(a, b attempt) int { return a.second - b.second }) {
			rows[a.tenant] = append(rows[a.tenant], fmt.Sprint(a.second, map[bool]string{true: "n"}[a.newID]))
		}
		for _, tenant := range slices.Sorted(maps.Keys(rows)) {
			line += fmt.Sprintf(" %s/x=%s", tenant, strings.Join(rows[tenant], ","))
		}
		if indexed(b) {
			line += " indexed"
		}
		if b.deleted {
			line += " absent"
		}
		lines = append(lines, line)
	}
	return strings.Join(append(lines, command), "\n")
}

var finalIndex = regexp.MustCompile(`(?m)^index: \[(.*)\]`)

// No command may count a push more often than its client has sent it, because no worker would repair that.
func TestHistoriesDoubleNothing(t *testing.T) {
	for seed := range uint64(*histories) {
		h := newHistory(seed)
		for _, input := range []string{
			h.script("rebuild", func(*pastBlock) bool { return false }),
			h.script("rebuild", func(b *pastBlock) bool { return slices.Contains(h.index, b) }),
			h.script(fmt.Sprint("restore backup=", h.backup), func(b *pastBlock) bool { return b.backedUp }),
		} {
			output := runScript(t, input)
			listed := strings.Fields(finalIndex.FindStringSubmatch(output)[1])
			surplus := map[attempt]int{}
			for _, a := range h.sent {
				surplus[attempt{tenant: a.tenant, second: a.second}]--
			}
			for _, b := range h.blocks {
				for _, a := range b.data {
					if slices.Contains(listed, b.name) && !b.deleted {
						surplus[attempt{tenant: a.tenant, second: a.second}]++
					}
				}
			}
			if slices.Max(slices.Collect(maps.Values(surplus))) > 0 {
				t.Errorf("seed %d doubles a profile:\n%s\n----\n%s", seed, input, output)
			}
		}
	}
}
