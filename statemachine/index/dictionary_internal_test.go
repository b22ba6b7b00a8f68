package index

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// Lookup maps that already exist must include the strings and series that are loaded later.
func TestMapsFollowWhatIsRead(t *testing.T) {
	d := newDictionary(1)
	d.addString("a")
	d.addString("b")
	all := []series{{1, []int32{1, 2}}, {1, []int32{2, 1}}, {2, nil}}
	for number, s := range all {
		if err := d.appendSeries(appendSeries(nil, s), uint32(len(all))); err != nil {
			t.Fatal(err)
		}
		if number == 0 {
			d.indexTenants()
			d.indexSeries()
		}
	}
	if want := map[int32][]int32{1: {0, 1}, 2: {2}}; !maps.EqualFunc(d.byTenant, want, slices.Equal) {
		t.Errorf("by tenant %v, want %v", d.byTenant, want)
	}
	for number, s := range all {
		if got := d.bySeries.of(&d.series, s); got != int32(number) {
			t.Errorf("series %v is number %d, want %d", s, got, number)
		}
	}
}

// Series that differ in tenant, label order or length must get different numbers, even while the table grows.
func TestSeriesNumbersAgainstMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	d, want := newDictionary(1), map[string]int32{}
	for range 20_000 {
		if random.IntN(2000) == 0 {
			d.dropWriterIndex()
		}
		d.indexSeries()
		s := series{tenant: random.Int32N(4)}
		for range 2 * random.IntN(6) {
			s.set = append(s.set, random.Int32N(4))
		}
		number, known := want[fmt.Sprint(s)]
		if !known {
			number = absent
		}
		if got := d.bySeries.of(&d.series, s); got != number {
			t.Fatalf("series %v is number %d, want %d", s, got, number)
		}
		if !known {
			want[fmt.Sprint(s)] = d.addSeries(s)
		}
	}
}
