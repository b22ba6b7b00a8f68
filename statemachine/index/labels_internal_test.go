package index

import (
	"fmt"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
)

// A selector may exclude thousands of values. Matching a label set must not compare it with each value.
func TestManyExcludedValues(t *testing.T) {
	const count = 1000
	d := newDictionary(1)
	d.addString("host")
	d.addString("zone")
	var matchers []*labels.Matcher
	for n := range count {
		d.addString(fmt.Sprint("known-", n))
		for _, value := range []string{"known-", "gone-"} {
			if n > 0 {
				matchers = append(matchers, labels.MustNewMatcher(labels.MatchNotEqual, "host", fmt.Sprint(value, n)))
			}
		}
	}
	shard := terms{dictionary: d, strings: d.strings}
	compiled, possible := compile(shard, matchers)
	if !possible || len(compiled) != 1 {
		t.Fatalf("a set is compared with %d matchers of %d, possible: %v", len(compiled), len(matchers), possible)
	}
	for n := range count {
		if passes := compiled[0].matches(shard, shard.number(fmt.Sprint("known-", n))); passes != (n == 0) {
			t.Errorf("value %d passes: %v", n, passes)
		}
	}
	matchers = append(matchers, labels.MustNewMatcher(labels.MatchNotEqual, "zone", "known-1"), labels.MustNewMatcher(labels.MatchEqual, "host", "known-0"))
	if compiled, possible := compile(shard, matchers); !possible || len(compiled) != 3 {
		t.Errorf("%d matchers of two labels and =, possible: %v", len(compiled), possible)
	}
	if _, possible := compile(shard, []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "host", "gone-1")}); possible {
		t.Error("a value that the shard does not have can be found")
	}
}
