package transport

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// leader sends what dragonboat sends to one follower, and keeps track of what that follower learns.
type leader struct {
	commits
	t                 *testing.T
	group             uint64
	now               time.Time
	last, committed   uint64
	saved, known      uint64
	messages, applies int
}

func newLeader(t *testing.T) *leader {
	return &leader{commits: commits{proposers: &proposers{}}, t: t, group: 2, now: time.Now()}
}

func (l *leader) send(m raftpb.Message) {
	m.ShardID = l.group
	m.To = 3
	for _, got := range l.thin([]raftpb.Message{m}, l.now) {
		l.messages++
		l.saved += uint64(len(got.Entries))
		if got.Commit > l.committed {
			l.t.Fatalf("the follower is told of commit %d, but only %d is committed", got.Commit, l.committed)
		}
		if got.Commit > l.known {
			l.known = got.Commit
			l.applies++
		}
	}
}

func (l *leader) commit(entries, bytes int, gap time.Duration) {
	for range entries {
		l.now = l.now.Add(gap)
		l.send(raftpb.Message{Type: raftpb.Replicate, LogIndex: l.last, Commit: l.committed, Entries: []raftpb.Entry{{Cmd: noise[:bytes]}}})
		l.last++
		l.committed++
		l.send(raftpb.Message{Type: raftpb.Replicate, LogIndex: l.last, Commit: l.committed})
		if l.saved != l.last || l.committed-l.known >= untoldEntriesMax {
			l.t.Fatalf("of %d entries the follower has %d, and knows %d as committed", l.last, l.saved, l.known)
		}
	}
}

func TestSteadyFollowersApplyTogether(t *testing.T) {
	for name, test := range map[string]struct {
		bytes    int
		gap      time.Duration
		proposes bool
		applies  int
	}{
		"steady":        {1500, 10 * time.Millisecond, false, 7 + 10},
		"moderate":      {1500, 300 * time.Millisecond, false, 7 + 10},
		"quiet":         {1500, time.Second, false, 87},
		"large entries": {untoldBytesMax, 10 * time.Millisecond, false, 87},
		"a proposer":    {1500, 10 * time.Millisecond, true, 87},
	} {
		l := newLeader(t)
		if test.proposes {
			l.proposers.note([]raftpb.Message{{Type: raftpb.Propose, ShardID: 2, From: 3}})
		}
		if l.commit(87, test.bytes, test.gap); l.applies != test.applies || l.messages != 87+test.applies {
			t.Errorf("%s: the follower gets %d messages, and applies %d times, want %d", name, l.messages, l.applies, test.applies)
		}
	}
}

func TestDirectoryFollowersLearnEachCommit(t *testing.T) {
	l := newLeader(t)
	l.group = clusterv1.DirectoryGroup
	if l.commit(87, 1500, 10*time.Millisecond); l.applies != 87 {
		t.Errorf("a follower of the directory learns of 87 commits in %d steps, want one step for each", l.applies)
	}
}

// Invariant reads-learn-every-commit. The heartbeat is that for a follower whose acknowledgements are late.
func TestReadsLearnEveryCommit(t *testing.T) {
	for _, m := range []raftpb.Message{{Type: raftpb.Heartbeat, Hint: 1, Commit: 17}, {Type: raftpb.ReadIndexResp}} {
		l := newLeader(t)
		l.commit(20, 1500, time.Millisecond)
		before := l.known
		if l.send(m); before == 20 || l.known != 20 {
			t.Errorf("the follower knows of commit %d before a %s, and of %d after it", before, m.Type, l.known)
		}
	}
}
