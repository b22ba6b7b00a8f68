package raft

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// intake filters incoming Raft traffic that would make dragonboat panic:
//
//	snapshot chunks   are accepted only for running replicas, and only while they fit on the disk
//	heartbeats        are checked against the log, to detect the loss of acknowledged entries
//
// It also repeats TimeoutNow messages (see remind), records which followers respond (see followers), and shortens
// elections (see hurry.go).
type intake struct {
	host *Host
	// logLost is set once the log is known to have lost entries. All messages are then dropped, so that the node cannot vote; see
	// lostEnd.
	logLost atomic.Bool

	mu sync.Mutex
	// received tracks the snapshot that each group is receiving.
	received map[uint64]*received
}

type received struct {
	snapshot    uint64 // Raft index of the snapshot
	bytes, next uint64 // bytes received so far, and the byte count at which free space is checked next
}

// If commitsPastLogMax heartbeats in a row have a commit index past the end of the log, that proves that the log has lost entries.
const commitsPastLogMax = 3

func newIntake(h *Host) *intake {
	return &intake{host: h, received: map[uint64]*received{}}
}

// chunks wraps a chunk handler, and refuses unwanted snapshot chunks. The sender then sees a failure, and sends the snapshot
// again.
func (i *intake) chunks(next raftio.ChunkHandler) raftio.ChunkHandler {
	return func(chunk raftpb.Chunk) (taken bool) {
		g := i.host.Replica(chunk.ShardID)
		if i.logLost.Load() || g == nil || g.ID != chunk.ReplicaID || i.host.Suspended() {
			return false // no replica would use the snapshot, and it would stay on the disk
		}
		if chunk.ChunkId == 0 && i.host.refusals.waits(g.GroupID) != nil {
			return false
		}
		defer func() {
			if fault := recover(); fault != nil {
				i.host.refusals.refuse(g.GroupID, fmt.Errorf("the group's snapshot cannot be received: %v", fault))
				taken = false
			}
		}()
		if err := i.fits(chunk); err != nil {
			i.host.refusals.refuse(g.GroupID, err)
			i.host.removeReceived(g, chunk)
			return false
		}
		taken = next(chunk)
		if taken && chunk.IsLastChunk() {
			i.host.refusals.taken(g.GroupID)
		}
		return taken
	}
}

// fits checks that the disk has room for both the snapshot file and the data restored from it, since both exist at the same
// time.
func (i *intake) fits(chunk raftpb.Chunk) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	r := i.received[chunk.ShardID]
	if r == nil || chunk.ChunkId == 0 || r.snapshot != chunk.Index {
		r = &received{snapshot: chunk.Index}
		i.received[chunk.ShardID] = r
	}
	if chunk.IsLastChunk() {
		delete(i.received, chunk.ShardID)
	}
	before := r.bytes
	r.bytes += uint64(len(chunk.Data))
	if r.bytes < r.next {
		return nil
	}
	r.next = r.bytes + roomStep
	free, kept := i.host.options.Disk.Room()
	if rest := roomStep + r.bytes/restoredPart; free < kept || free-kept < rest {
		return &noRoomError{needs: kept + before + rest, free: free + before, kept: kept}
	}
	return nil
}

// messages wraps a message handler. It drops heartbeats whose commit index is past the end of our log, on which dragonboat would
// panic.
func (i *intake) messages(next raftio.MessageHandler) raftio.MessageHandler {
	return func(batch raftpb.MessageBatch) {
		if i.logLost.Load() {
			return
		}
		batch.Requests = slices.DeleteFunc(batch.Requests, func(message raftpb.Message) bool {
			return message.Type == raftpb.Heartbeat && !i.agrees(message) || i.host.watchElection(&message)
		})
		now := time.Now()
		for j := range batch.Requests {
			message := &batch.Requests[j]
			if message.Type == raftpb.TimeoutNow {
				i.remind(next, batch, *message)
			}
			if answersLeader(message) {
				i.noteAnswer(message, now)
			}
		}
		if len(batch.Requests) > 0 {
			next(batch)
		}
	}
}

func (i *intake) noteAnswer(message *raftpb.Message, now time.Time) {
	if g := i.host.Replica(message.ShardID); g != nil && g.ID == message.To {
		g.followers.answered(message.From, message.Term, now)
	}
}

// remind repeats a TimeoutNow message, with which a leader hands its leadership to this replica. The repeats end when the group has
// another leader or the handover times out. Dragonboat sends the message only once, and the receiving replica ignores it while
// committed entries are not yet applied, which is normal under load. Without the repeats, the group would refuse writes for an
// election timeout, and then keep its old leader. Repeating is safe: Raft tolerates duplicate messages, and once the replica
// campaigns, the repeats have a stale term.
func (i *intake) remind(next raftio.MessageHandler, batch raftpb.MessageBatch, call raftpb.Message) {
	g := i.host.Replica(call.ShardID)
	if g == nil || g.ID != call.To {
		return
	}
	another, over := g.leader.another(), time.After(ElectionRTT*i.host.options.RTT)
	i.host.spawn(func() {
		for pause := time.Millisecond; ; pause += pause / 2 {
			select {
			case <-another:
				return
			case <-over:
				return
			case <-g.life.Done():
				return
			case <-i.host.life.Done():
				return
			case <-time.After(pause):
			}
			if !i.logLost.Load() {
				batch.Requests = []raftpb.Message{call}
				next(batch)
			}
		}
	})
}

// agrees reports whether the log contains the entry at a heartbeat's commit index. It always should, because a leader only sends an
// index that this replica has synced and acknowledged. The method must not take a lock that is held during a sync, because that would
// also delay the messages of other groups.
func (i *intake) agrees(message raftpb.Message) bool {
	g := i.host.Replica(message.ShardID)
	if g == nil || g.ID != message.To {
		return true
	}
	log := g.log.Load()
	if log == nil {
		return true
	}
	_, last := (*log).GetRange()
	if message.Commit <= last {
		g.commitsPastLog.Store(0)
		return true
	}
	if g.commitsPastLog.Add(1) == commitsPastLogMax && i.logLost.CompareAndSwap(false, true) {
		i.host.options.Listener.Fail(i.host.lostEnd(g.GroupID, last, message.Commit))
	}
	return false
}
