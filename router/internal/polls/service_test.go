package polls

import (
	"strings"
	"testing"

	"go.uber.org/zap"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Each distinct malformed job name frees one worker slot. A SUCCESS update frees none, because the worker has already counted that slot as free.
func TestSlotsOfStrangeNames(t *testing.T) {
	s := New(nil, Options{}, zap.NewNop())
	names := []string{"", "x", "-T-S-L", "1-Tacme-S1", "1-Tacme-S1-L", "1-Tacme-S99999999999-L0", "1-T%zz-S1-L0", "1-T%4-S1-L0", "1-T%61-S1-L0",
		"\xff-Tacme-S1-L0", strings.Repeat("x", 1<<16)}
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

// A job whose lease expires during the poll may be assigned again, perhaps by another group. The worker gets it once, with the newest token.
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
