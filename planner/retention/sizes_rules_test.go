package retention

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner"
)

// These tests pin the thresholds of size limits. The sweeper's tests run the same rules on a real index.

const (
	absurd = 1 << 63
	// today is the start of the newest partition.
	today = planner.Time(100 * 24 * time.Hour)
)

func ago(partitions int) planner.Time {
	return today.Add(-time.Duration(partitions) * PartitionDuration)
}

func millis(at planner.Time) int64 { return int64(at) / int64(time.Millisecond) }

// shelf is a SizeView of one tenant and shard. A block with both old and new profiles has them in one service.
type shelf map[planner.Time][]Block

// shelfOf has a block of 100 bytes in each of the newest partitions.
func shelfOf(partitions int) shelf {
	s := shelf{}
	for age := range partitions {
		s.put(age, Block{Bytes: 100})
	}
	return s
}

// put adds a block. Its data is from the start of the partition, unless it has other times.
func (s shelf) put(age int, b Block) {
	b.DataEnd = cmp.Or(b.DataEnd, millis(ago(age)))
	b.DataStart = cmp.Or(b.DataStart, b.DataEnd)
	s[ago(age)] = append(s[ago(age)], b)
}

func (s shelf) RowsIn(partition planner.Time, tenant string) ([]Row, error) {
	row := Row{Place: Place{Partition: partition, Tenant: tenant}}
	for _, b := range s[partition] {
		row.Blocks++
		row.Bytes += b.Bytes
		row.DataEnd = max(row.DataEnd, b.DataEnd)
	}
	return []Row{row}, nil
}

func (s shelf) BlocksAt(at Place) ([]Block, error) { return s[at.Partition], nil }

func (shelf) OldShares(Place, string, int64) (old, mixed float64, err error) { return 0, 1, nil }

func (s shelf) sizes() Sizes {
	sizes := Sizes{}
	for partition, blocks := range s {
		for _, b := range blocks {
			if !b.Shrinks {
				sizes[partition] += b.Bytes
			}
		}
	}
	return sizes
}

func limitOf(bytes uint64) Config { return Config{Periods: Periods{DefaultBytes: bytes}} }

func TestAbsurdSizesDoNotOverflow(t *testing.T) {
	s := shelf{}
	s.put(0, Block{Bytes: absurd})
	s.put(1, Block{Bytes: absurd})
	if total := s.sizes().Total(); total != 2*partitionBytesMax {
		t.Errorf("the total is %d", total)
	}
	if b := NewBaseline(100, s.sizes(), today.Add(1)); b.Room != 0 {
		t.Errorf("the baseline is %v", b)
	}
	if blocks, _ := LastingBlocks(s, today, "a"); blocks[0].Bytes != partitionBytesMax {
		t.Errorf("the lasting blocks are %v", blocks)
	}
	if busy := s.sizes().busyBefore(today); busy != partitionBytesMax {
		t.Errorf("a busy partition has %d bytes", busy)
	}

	s = shelfOf(10)
	s.put(9, Block{Bytes: absurd})
	plan, _, _ := planOldest(s, limitOf(900), "a", s.sizes(), today)
	if _, bytes := plan.Totals(); len(plan.Remove) != 1 || bytes != partitionBytesMax {
		t.Errorf("%d bytes go with the plan %v", bytes, plan)
	}
}

func TestNewestPartitionsStay(t *testing.T) {
	for name, c := range map[string]struct {
		now     planner.Time
		jump    time.Duration
		removed int
	}{
		"six hours after a partition's end": {now: today, removed: 8},
		"just before that":                  {now: today - 1, removed: 7},
		"after the clock has gone back":     {now: today, jump: -24 * time.Hour, removed: 8},
	} {
		s, config := shelfOf(10), limitOf(1)
		config.Record = &Record{Jump: c.jump}
		if plan, _, _ := planOldest(s, config, "a", s.sizes(), c.now); len(plan.Remove) != c.removed {
			t.Errorf("%s: %d partitions go, want %d", name, len(plan.Remove), c.removed)
		}
	}
}

// A block stays if its data ends a day after the last partition that goes, or in the newest hours.
func TestBlockWithLaterDataStays(t *testing.T) {
	for _, c := range []struct {
		limit   uint64
		dataEnd planner.Time
		stays   bool
	}{
		{900, ago(8).Add(outlierAfter - time.Millisecond), false}, {900, ago(8).Add(outlierAfter), true},
		{200, ago(1).Add(-time.Millisecond), false}, {200, ago(1), true},
	} {
		s := shelfOf(9)
		s.put(9, Block{Bytes: 100, DataEnd: millis(c.dataEnd)})
		plan, _, _ := planOldest(s, limitOf(c.limit), "a", s.sizes(), today)
		goes := slices.ContainsFunc(plan.Remove, func(r Removal) bool { return r.Partition == ago(9) })
		if goes == c.stays || strings.Contains(plan.Stays, "wrong date") != c.stays {
			t.Errorf("%+v: the plan is %v", c, plan)
		}
	}
}

// A partition goes with its uncompacted blocks, which may be larger than all that the limit counts.
func TestUncountedBlocksGoWithTheirPartition(t *testing.T) {
	s := shelfOf(10)
	s.put(9, Block{Bytes: 5000, Shrinks: true})
	plan, _, _ := planOldest(s, limitOf(900), "a", s.sizes(), today)
	if _, bytes := plan.Totals(); bytes != 5100 || plan.Stays != "" {
		t.Errorf("the plan is %v", plan)
	}
}

// Each tenant has filled its limit, and then gets more blocks.
func TestWhichLargeBlocksAreBelieved(t *testing.T) {
	for name, c := range map[string]struct {
		partitions int
		arriving   []uint64
		removed    int
		stays      string
	}{
		"half of the history needs one witness": {20, []uint64{500, 500}, 10, ""},
		"more needs three":                      {20, []uint64{550, 550}, 2, farLarger},
		"a block above the limit":               {3, []uint64{301}, 1, aboveLimit},
	} {
		s, limit := shelfOf(c.partitions), 100*uint64(c.partitions)
		baseline := NewBaseline(limit, s.sizes(), today.Add(NewestKept))
		for _, bytes := range c.arriving {
			s.put(0, Block{Bytes: bytes})
		}
		plan, err := PlanSize(s, limitOf(limit), "a", s.sizes(), baseline, today.Add(NewestKept))
		if len(plan.Remove) != c.removed || plan.Asks != "" || !strings.HasSuffix(plan.Stays, c.stays) || err != nil {
			t.Errorf("%s: the plan is %v: %v", name, plan, err)
		}
	}
}

// A tenant with room for a block of the usual size loses up to a day to a far larger one.
func TestLargeBlockMayCostADay(t *testing.T) {
	for bytes, want := range map[uint64]string{900: "", 901: farLarger} {
		s := shelfOf(20)
		baseline := NewBaseline(2500, s.sizes(), today)
		s.put(0, Block{Bytes: bytes})
		if plan, _ := PlanSize(s, limitOf(2500), "a", s.sizes(), baseline, today); plan.Asks != want || len(plan.Remove) == 0 {
			t.Errorf("with %d bytes the plan is %v", bytes, plan)
		}
	}
}

func TestWhichBytesAreNewProfiles(t *testing.T) {
	cutoff := millis(today.Add(-lateMax))
	fresh := func(bytes uint64) Block { return Block{Bytes: bytes} }
	old := func(bytes uint64) Block { return Block{Bytes: bytes, DataEnd: cutoff - 1} }
	mixed := func(bytes uint64) Block { return Block{Bytes: bytes, DataStart: cutoff - 1, DataEnd: cutoff} }
	const busy = 900
	for name, c := range map[string]struct {
		blocks []Block
		want   uint64
	}{
		"exactly a day late":                  {[]Block{{Bytes: 5000, DataEnd: cutoff}}, 5000},
		"a third of the partition is late":    {[]Block{fresh(200), old(100)}, 300},
		"more than a third of the partition":  {[]Block{fresh(199), old(101)}, 199},
		"a third of a busy partition is late": {[]Block{fresh(3000), old(300)}, 3300},
		"more than a third of a busy one":     {[]Block{fresh(3000), old(301)}, 3000},
		"mixed, within twice a busy one":      {[]Block{mixed(1800)}, 1800},
		"mixed, beyond that":                  {[]Block{mixed(5000)}, 1800},
		"absurd new blocks":                   {[]Block{fresh(absurd), fresh(absurd)}, partitionBytesMax},
		"absurd old blocks":                   {[]Block{old(absurd), old(absurd)}, 0},
	} {
		s, recent := shelf{}, recentBlocks{}
		for _, b := range c.blocks {
			s.put(0, b)
		}
		if err := recent.add(s, "a", today, busy); recent.newBytes != c.want || err != nil {
			t.Errorf("%s: %d bytes are new, want %d: %v", name, recent.newBytes, c.want, err)
		}
	}
}

func TestBusyPartitionIsTheMedianOfAWeeksPeaks(t *testing.T) {
	sizes := Sizes{}
	for day, peak := range []uint64{10, 70, 20, 60, 30, 50, 40, 900, 900} {
		sizes[ago(4*day+1)] = 1
		sizes[ago(4*day+4)] = peak
	}
	if busy := sizes.busyBefore(today); busy != 40 {
		t.Errorf("a busy partition has %d bytes, want 40", busy)
	}
}

func TestSizesOfRecentBlocks(t *testing.T) {
	recent := recentBlocks{blocks: []sizedBlock{{today, 100}, {today, 300}, {today, 500}}}
	if recent.anyAbove(500) || !recent.anyAbove(499) {
		t.Error("a block as large as the limit is not above it")
	}
	for _, c := range []struct{ typical, limit, want uint64 }{{10, 500, 300}, {10, 499, 100}, {400, 500, 400}} {
		if usual := recent.usual(1, c.typical, c.limit); usual != c.want {
			t.Errorf("%+v: the usual size is %d", c, usual)
		}
	}
	for _, c := range []struct{ bound, bytes, want uint64 }{{500, 10, 900}, {499, 10, 410}, {450, 700, 850}} {
		if sizes := recent.counting(Sizes{today: 900}, c.bound, c.bytes); !maps.Equal(sizes, Sizes{today: c.want}) {
			t.Errorf("%+v: the sizes count as %v", c, sizes)
		}
	}
}

func TestRoomOfABaseline(t *testing.T) {
	b := NewBaseline(2000, shelfOf(10).sizes(), today.Add(time.Hour))
	if want := (Baseline{Limit: 2000, Since: ago(4), Room: 1500}); b != want {
		t.Errorf("the baseline is %v, want %v", b, want)
	}
	for _, c := range []struct {
		age         int
		bytes, room uint64
	}{{5, 100, 1400}, {4, 100, 1500}, {5, 1501, 0}} {
		removal := Removal{Row: Row{Place: Place{Partition: ago(c.age)}, Bytes: c.bytes}}
		if room := b.After([]Removal{removal}).Room; room != c.room {
			t.Errorf("%+v: the room is %d", c, room)
		}
	}
}
