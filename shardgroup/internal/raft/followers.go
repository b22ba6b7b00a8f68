package raft

import (
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// followers records when the other members last answered this replica as their leader. Only an answer proves that Raft's
// messages get through in both directions: a node may run and report while they do not. Dragonboat knows this too, but
// does not expose it.
type followers struct {
	// Dragonboat's own transport does not pass messages through the intake. Then no follower counts as silent.
	unobserved bool

	mu       sync.Mutex
	term     uint64
	contacts map[uint64]contact // by replica id, in that term
}

type contact struct {
	answered bool
	// The time of the last answer, or else the time at which an answer was first expected.
	at time.Time
}

// followerTimeout is how long a follower may go without an answer before it counts as silent.
func followerTimeout(rtt time.Duration) time.Duration { return max(time.Second, 2*ElectionRTT*rtt) }

// answersLeader reports whether a message is a member's response to its leader, or to the candidate that is about to lead.
func answersLeader(m *raftpb.Message) bool {
	return m.Type == raftpb.HeartbeatResp || m.Type == raftpb.ReplicateResp || m.Type == raftpb.RequestVoteResp
}

// enter forgets the contacts of earlier terms, and reports whether the term is the current one. The caller holds the mutex.
func (f *followers) enter(term uint64) bool {
	if term > f.term || f.contacts == nil {
		f.term, f.contacts = term, map[uint64]contact{}
	}
	return term == f.term
}

func (f *followers) answered(replicaID, term uint64, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.enter(term) {
		f.contacts[replicaID] = contact{answered: true, at: now}
	}
}

// silent returns the members that have not answered in the term, or not within the timeout, and for how many nanoseconds.
// One answer is enough for a learner, because dragonboat sends learners no heartbeats while reads are being confirmed.
func (f *followers) silent(leaderID, term uint64, members *nodev1.Membership, timeout time.Duration, now time.Time) map[uint64]int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unobserved || !f.enter(term) {
		return nil
	}
	silent := map[uint64]int64{}
	for _, ids := range []map[uint64]string{members.GetVoters(), members.GetLearners()} {
		for id := range ids {
			c, known := f.contacts[id]
			if !known {
				c = contact{at: now}
				f.contacts[id] = c
			}
			_, votes := members.GetVoters()[id]
			if id != leaderID && (!c.answered || votes && now.Sub(c.at) > timeout) {
				silent[id] = int64(now.Sub(c.at))
			}
		}
	}
	return silent
}

// Misses reports whether this replica leads, and has had no recent answer from a voter.
func (g *Replica) Misses(replicaID uint64) bool {
	if g.followers.unobserved || !g.Leads() {
		return false
	}
	g.followers.mu.Lock()
	defer g.followers.mu.Unlock()
	c := g.followers.contacts[replicaID]
	return !c.answered || time.Since(c.at) > g.followerTimeout
}
