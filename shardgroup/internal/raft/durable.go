package raft

import (
	"context"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// durableWait is how long outgoing messages wait for the leader's log to be synced. After that they are dropped, and Raft resends them.
const durableWait = time.Second

// durableIndexes tracks how far each group's log is on disk, so that no message announces an entry as committed before it is on disk.
//
// Dragonboat sends entries before it saves them, and the only voter of a group commits them at once. If that voter crashed before the
// sync, its learners would have applied entries that the voter has lost. Their logs would differ from the voter's log forever, and the
// group would stop as soon as one of the learners became a voter.
//
// With several voters, messages never have to wait: a commit then needs a follower's response, which the leader reads only after its own sync.
type durableIndexes struct {
	rtt    time.Duration // Options.RTT
	mu     sync.Mutex
	groups map[uint64]durableIndex
	// changed is closed by the next save. It is nil while no message waits.
	changed chan struct{}
}

type durableIndex struct{ replica, index uint64 }

// saved records the updates that the log has saved.
func (d *durableIndexes) saved(updates []raftpb.Update) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.groups == nil {
		d.groups = map[uint64]durableIndex{}
	}
	for i := range updates {
		u := &updates[i]
		at := d.groups[u.ShardID]
		if at.replica != u.ReplicaID {
			at = durableIndex{replica: u.ReplicaID}
		}
		// New entries may overwrite a longer run of entries at the end of the log, so the last index can decrease.
		if len(u.EntriesToSave) > 0 {
			at.index = u.EntriesToSave[len(u.EntriesToSave)-1].Index
		}
		at.index = max(at.index, u.State.Commit)
		d.groups[u.ShardID] = at
	}
	if d.changed != nil {
		close(d.changed)
		d.changed = nil
	}
}

// await waits until all entries that the messages announce as committed are on disk. It returns false after durableWait.
func (d *durableIndexes) await(ctx context.Context, messages []raftpb.Message) bool {
	changed := d.pending(messages)
	if changed == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, Stretch(durableWait, d.rtt))
	defer cancel()
	for ; changed != nil; changed = d.pending(messages) {
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// pending returns nil if the messages may be sent, and otherwise a channel that the next save closes.
func (d *durableIndexes) pending(messages []raftpb.Message) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range messages {
		m := &messages[i]
		at := d.groups[m.ShardID]
		if m.Type != raftpb.Replicate || at.replica == m.From && at.index >= m.Commit {
			continue
		}
		if d.changed == nil {
			d.changed = make(chan struct{})
		}
		return d.changed
	}
	return nil
}
