package raft

import (
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// followers records when the other members last responded to this replica as their leader. Only such a response proves that Raft
// messages get through in both directions: a node may still send heartbeats to the directory while its Raft messages are lost.
// Dragonboat tracks this too, but does not expose it.
type followers struct {
	// unobserved is true with dragonboat's own transport, whose messages this package does not see. No follower counts as silent then.
	unobserved bool

	mu       sync.Mutex
	term     uint64
	contacts map[uint64]contact // by replica id, for the current term
}

type contact struct {
	answered bool
	// at is the time of the last response or, if there was none, the time when a response was first expected.
	at time.Time
}

// followerTimeout returns how long a follower may fail to respond before it counts as silent.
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

// silent returns the members that have never responded in this term, or whose last response is older than the timeout. It maps each
// member to the length of its silence in nanoseconds. The timeout does not apply to learners, because dragonboat sends learners no
// heartbeats while it is confirming linearizable reads.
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

// Misses reports whether this replica is the leader and has had no recent response from the given voter.
func (g *Replica) Misses(replicaID uint64) bool {
	if g.followers.unobserved || !g.Leads() {
		return false
	}
	g.followers.mu.Lock()
	defer g.followers.mu.Unlock()
	c := g.followers.contacts[replicaID]
	return !c.answered || time.Since(c.at) > g.followerTimeout
}
