package offers

import (
	"slices"
	"testing"
	"time"
)

var now = time.Unix(1_000_000, 0)

func work(level uint32, jobs int, age time.Duration) Work { return Work{level, jobs, now.Add(-age)} }

func group(id uint64, due ...Work) Group { return Group{ID: id, Due: due, WaitingSince: now} }

func (g Group) offered(slots int) Group {
	g.Offered = slots
	return g
}

func (g Group) waited(d time.Duration) Group {
	g.WaitingSince = now.Add(-d)
	return g
}

func TestChoose(t *testing.T) {
	const minute, hour = time.Minute, time.Hour
	for name, test := range map[string]struct {
		groups []Group
		poll   Poll
		want   []Offer
	}{
		"nothing is due": {[]Group{group(1), group(2).waited(hour)}, Poll{Slots: 4}, nil},
		"no slots":       {[]Group{group(1, work(0, 9, minute))}, Poll{}, nil},
		"the oldest work gets all slots": {
			[]Group{group(1, work(1, 9, minute)), group(2, work(1, 9, hour))}, Poll{Slots: 4}, []Offer{{2, 4}},
		},
		"segments go before age": {
			[]Group{group(1, work(0, 9, 0)), group(2, work(1, 9, hour))}, Poll{Slots: 4, ReportsTo: 2}, []Offer{{1, 4}},
		},
		"higher levels go by age alone": {
			[]Group{group(1, work(1, 9, 0)), group(2, work(2, 1, minute))}, Poll{Slots: 4, ReportsTo: 1}, []Offer{{2, 1}, {1, 3}},
		},
		"the rest goes to the next group": {
			[]Group{group(1, work(0, 1, hour), work(2, 9, 0)), group(2, work(1, 9, hour)), group(3, work(1, 9, minute))},
			Poll{Slots: 4}, []Offer{{1, 1}, {2, 3}},
		},
		"spare slots go to the first group": {
			[]Group{group(1, work(0, 1, 0), work(2, 1, 0)), group(2, work(1, 1, 0)), group(3)}, Poll{Slots: 8}, []Offer{{1, 7}, {2, 1}},
		},
		"jobs that other polls ask for are taken": {
			[]Group{group(1, work(0, 2, hour), work(1, 3, hour)).offered(4), group(2, work(1, 9, minute))}, Poll{Slots: 4}, []Offer{{1, 1}, {2, 3}},
		},
		"the group of the reports wins against slightly older work": {
			[]Group{group(1, work(1, 9, minute)), group(2, work(1, 9, minute+4*time.Second))}, Poll{Slots: 4, ReportsTo: 1}, []Offer{{1, 4}},
		},
		"the group of the reports loses against much older work": {
			[]Group{group(1, work(1, 9, minute)), group(2, work(1, 9, minute+10*time.Second))}, Poll{Slots: 4, ReportsTo: 1}, []Offer{{2, 4}},
		},
		"overdue groups get one slot in four, longest waiting first": {
			[]Group{
				group(1, work(0, 99, 0)), group(2, work(1, 9, hour)).waited(minute), group(3, work(2, 9, 0)).waited(hour),
				group(4, work(1, 9, 0)).waited(2 * minute), group(5, work(1, 9, 0)).waited(2 * hour).offered(1),
			},
			Poll{Slots: 8}, []Offer{{3, 1}, {4, 1}, {1, 6}},
		},
		"a group is not overdue behind older work above level 0": {
			[]Group{group(1, work(1, 99, hour)), group(2, work(1, 9, minute)).waited(minute)}, Poll{Slots: 8}, []Offer{{1, 8}},
		},
	} {
		// The result of these cases must not depend on the seed.
		for seed := range uint64(50) {
			test.poll.Seed = seed
			if got := Choose(test.groups, test.poll, now); !slices.Equal(got, test.want) {
				t.Fatalf("%s, seed %d: got %v, want %v", name, seed, got, test.want)
			}
		}
	}
}

// firstChoices counts, over many seeds, how often each group gets the first offer of a poll with one slot.
func firstChoices(polls uint64, groups ...Group) map[uint64]int {
	chosen := map[uint64]int{}
	for seed := range polls {
		chosen[Choose(groups, Poll{Slots: 1, Seed: seed}, now)[0].Group]++
	}
	return chosen
}

// Routers do not know each other's offers, so only randomness keeps their workers from all choosing the same group.
func TestPollsSpreadOverEquallyUrgentGroups(t *testing.T) {
	var groups []Group
	for id := range uint64(4) {
		groups = append(groups, group(id+1, work(0, 99, time.Minute+time.Duration(id)*10*time.Millisecond)))
	}
	chosen := firstChoices(1000, groups...)
	for _, g := range groups {
		if chosen[g.ID] < 200 {
			t.Errorf("group %d got %d of 1000 polls, want about 250", g.ID, chosen[g.ID])
		}
	}
}

func TestWorkersWithOneSlotServeOverdueGroups(t *testing.T) {
	chosen := firstChoices(1000, group(1, work(0, 99, 0)), group(2, work(1, 1, 0)).waited(time.Minute))
	if chosen[2] != 250 {
		t.Errorf("the overdue group got %d of 1000 slots, want 250", chosen[2])
	}
}

func TestConcurrentPollsAvoidEachOthersGroups(t *testing.T) {
	busy, free := group(1, work(0, 99, time.Minute)), group(2, work(0, 99, time.Minute))
	busy.Offered = 1
	if chosen := firstChoices(100, busy, free); chosen[free.ID] != 100 {
		t.Errorf("the polls chose %v, want the group without an offer", chosen)
	}
}

func TestLevelOneGetsAShare(t *testing.T) {
	groups := []Group{group(1, work(0, 9, 0)), group(2, work(1, behindJobs-1, time.Hour)), group(3, work(1, behindJobs, 0))}
	var slots [4]int
	for seed := range uint64(32) {
		for _, offer := range Choose(groups, Poll{Slots: 1, Seed: seed}, now) {
			slots[offer.Group] += offer.Slots
		}
	}
	if slots != [4]int{1: 24, 3: 8} {
		t.Errorf("the groups got %v slots", slots[1:])
	}
}
