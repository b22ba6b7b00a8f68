package transport

import (
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

const (
	// A group is steady once it has sent untoldEntriesMax entries, none more than steadyGap after the one before. The gap
	// is long, because a large cluster spreads its load so that each group gets only a few entries a second.
	steadyGap = 500 * time.Millisecond
	// These bound the entries that a follower has yet to apply when a read arrives.
	untoldEntriesMax = 8
	untoldBytesMax   = 32 << 10
	// followersMax bounds the replicas that a connection or a transport keeps track of. Beyond it, it starts over.
	followersMax = 4096
	// proposerFor is how long a follower that has forwarded a proposal learns of each commit.
	proposerFor = time.Second
)

// commits tells the followers of a steady group only of every eighth commit. They save and acknowledge each entry as
// before, but apply several in one transaction, and get no message in between. A lower commit index and a late message
// are both safe in Raft. A follower learns the rest from the next heartbeat, and so before it serves a read
// (invariant reads-learn-every-commit). The directory's followers learn each commit at once, because their nodes act on it.
type commits struct {
	followers map[replica]*follower
	proposers *proposers
}

type follower struct {
	// streak counts the messages with entries since the last pause, and lastEntry is the time of the last one.
	streak    int
	lastEntry time.Time
	// told is the commit index that the follower knows, and untoldBytes is the size of the entries from then on.
	told        uint64
	untoldBytes int
	lastBytes   int
	// notice would tell the rest. Its Commit is 0 if there is nothing to tell.
	notice raftpb.Message
}

// thin returns the messages to send instead of the given ones.
func (c *commits) thin(messages []raftpb.Message, now time.Time) []raftpb.Message {
	thinned := make([]raftpb.Message, 0, len(messages))
	for _, m := range messages {
		to := replica{m.ShardID, m.To}
		if m.Type != raftpb.Replicate {
			// A heartbeat alone is not enough, because it tells only of entries that the follower has acknowledged.
			if f := c.followers[to]; f != nil && f.notice.Commit > 0 {
				if m.Type != raftpb.Heartbeat || m.Commit < f.notice.Commit {
					thinned = append(thinned, f.notice)
				}
				f.learns(f.notice.Commit)
			}
			thinned = append(thinned, m)
			continue
		}
		f := c.follower(to)
		if f.note(m, now); !f.canWait(m) || c.proposers.has(to, now) {
			f.learns(m.Commit)
			thinned = append(thinned, m)
			continue
		}
		f.notice = m
		if f.notice.Entries = nil; len(m.Entries) > 0 {
			m.Commit = f.told
			thinned = append(thinned, m)
		}
	}
	return thinned
}

func (c *commits) follower(to replica) *follower {
	if c.followers[to] == nil {
		if c.followers == nil || len(c.followers) == followersMax {
			c.followers = map[replica]*follower{}
		}
		c.followers[to] = &follower{}
	}
	return c.followers[to]
}

func (f *follower) note(m raftpb.Message, now time.Time) {
	if now.Sub(f.lastEntry) > steadyGap {
		f.streak = 0
	}
	if len(m.Entries) > 0 {
		f.streak++
		f.lastEntry = now
		f.lastBytes = entryBytes(m)
		f.untoldBytes += f.lastBytes
	}
}

// canWait reports whether the commit index of a Replicate message may stay untold. It may not if it is no news, because
// the message is then a probe, or if it covers the message's own entries, because the follower is then catching up.
func (f *follower) canWait(m raftpb.Message) bool {
	if f.streak < untoldEntriesMax || m.ShardID == clusterv1.DirectoryGroup {
		return false
	}
	if m.Commit <= f.told || m.Commit > m.LogIndex {
		return false
	}
	return m.Commit-f.told < untoldEntriesMax && f.untoldBytes < untoldBytesMax
}

// learns notes that a commit index is sent. The last entry still counts, because it may not be committed yet.
func (f *follower) learns(commit uint64) {
	f.told = commit
	f.untoldBytes = f.lastBytes
	f.notice = raftpb.Message{}
}

// proposers holds when each follower has last forwarded a proposal. Its caller waits until that follower applies it.
type proposers struct {
	mu   sync.Mutex
	last map[replica]time.Time
}

func (p *proposers) note(messages []raftpb.Message) {
	for i := range messages {
		if m := &messages[i]; m.Type == raftpb.Propose {
			p.mu.Lock()
			if p.last == nil || len(p.last) == followersMax {
				p.last = map[replica]time.Time{}
			}
			p.last[replica{m.ShardID, m.From}] = time.Now()
			p.mu.Unlock()
		}
	}
}

func (p *proposers) has(r replica, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return now.Sub(p.last[r]) < proposerFor
}
