package polls

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestShare(t *testing.T) {
	for _, test := range []struct {
		wants []int
		slots int
		want  []int
	}{
		{[]int{200, 5, 1}, 8, []int{4, 3, 1}},
		{[]int{1, 1}, 8, []int{1, 1}},
		{[]int{3, 3, 3}, 2, []int{1, 1, 0}},
		{[]int{1000}, 7, []int{7}},
		{nil, 7, []int{}},
	} {
		var wants []want
		for i, n := range test.wants {
			wants = append(wants, want{group: uint64(i), slots: n})
		}
		got := make([]int, len(wants))
		share(wants, test.slots, func(group uint64, n int) { got[group] += n })
		if !slices.Equal(got, test.want) {
			t.Errorf("%d slots for %v: got %v, want %v", test.slots, test.wants, got, test.want)
		}
	}
}

// A group that had no job to give rests, until it tells of more blocks at some level.
func TestMoreBlocksEndARest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queued := func(first, second uint64) []*nodev1.LevelBacklog {
			return []*nodev1.LevelBacklog{{Level: 1, BlocksQueued: first}, {Level: 2, BlocksQueued: second}}
		}
		b := newBacklogs()
		b.groups[2] = &backlog{}
		b.offered(claim{group: 2}, 0, queued(9, 9))
		b.learn(2, queued(9, 8))
		if claims := b.claim(4, nil, true); len(claims) > 0 {
			t.Errorf("nothing came, and it is offered %v", claims)
		}
		b.learn(2, queued(0, 10))
		if claims := b.claim(4, nil, true); len(claims) != 1 {
			t.Errorf("blocks came, and it is offered %v", claims)
		}
	})
}

// The slots of unknown results are free in the worker's own count; a name
// given twice has one slot.
func TestSlotsOfStrangeNames(t *testing.T) {
	s := New(nil, Options{}, zap.NewNop())
	names := []string{"", "x", "-T-S-L", "1-Tacme-S1", "1-Tacme-S1-L", "1-Tacme-S99999999999-L0", "1-T%zz-S1-L0", "1-T%4-S1-L0", "1-T%61-S1-L0", "\xff-Tacme-S1-L0", strings.Repeat("x", 1<<16)}
	var updates []*metastorev1.CompactionJobStatusUpdate
	for _, name := range names {
		updates = append(updates, &metastorev1.CompactionJobStatusUpdate{Name: name, Token: 1, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS})
	}
	if p := newPoll(s, updates); p.freed != len(names) {
		t.Errorf("%d slots are free, want those of %d unknown jobs", p.freed, len(names))
	}
	for _, update := range updates {
		update.Status = metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS
	}
	if p := newPoll(s, updates); p.freed != 0 {
		t.Errorf("%d slots are counted twice", p.freed)
	}
	twice := &metastorev1.CompactionJobStatusUpdate{Name: "x"}
	if p := newPoll(s, []*metastorev1.CompactionJobStatusUpdate{twice, twice}); p.freed != 1 {
		t.Errorf("%d slots of one name are free", p.freed)
	}
}

// A job whose lease ended during the poll is given again, perhaps by the group that has its
// range since. The worker gets it once, with the token that counts.
func TestJobGivenTwice(t *testing.T) {
	p := newPoll(New(nil, Options{}, zap.NewNop()), nil)
	for _, token := range []uint64{7, 9, 8} {
		p.take(token, 1, &metastorev1.PollCompactionJobsResponse{
			CompactionJobs: []*metastorev1.CompactionJob{{Name: "j"}}, Assignments: []*metastorev1.CompactionJobAssignment{{Name: "j", Token: token}},
		})
	}
	if a := p.answer(); len(a.GetCompactionJobs()) != 1 || len(a.GetAssignments()) != 1 || a.GetAssignments()[0].GetToken() != 9 {
		t.Errorf("the worker gets %v", a)
	}
}
