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

// intake looks at what comes for the node's replicas before dragonboat does, which would end the
// process over it:
//
//	chunks of a snapshot   are taken for replicas that run, as long as they fit on the disk
//	heartbeats             tell whether the log still has what the leader was told it has
//
// It also repeats calls to take over the lead, see remind, and records which followers answer, see followers.
type intake struct {
	host *Host
	// The log lost its end: the node must not vote any more, see lostEnd.
	deaf atomic.Bool

	mu sync.Mutex
	// By group: what is being received of a snapshot.
	received map[uint64]*received
}

type received struct {
	snapshot    uint64 // its index
	bytes, next uint64 // so far, and when the space is looked at again
}

// doubtsMax heartbeats in a row are no accident.
const doubtsMax = 3

func newIntake(h *Host) *intake {
	return &intake{host: h, received: map[uint64]*received{}}
}

// chunks hands on the chunks that are wanted. The sender of others hears that it failed, and sends
// the snapshot again.
func (i *intake) chunks(next raftio.ChunkHandler) raftio.ChunkHandler {
	return func(chunk raftpb.Chunk) (taken bool) {
		g := i.host.Replica(chunk.ShardID)
		if i.deaf.Load() || g == nil || g.ID != chunk.ReplicaID || i.host.Suspended() {
			return false // nobody would use it, and it would stay on the disk
		}
		if chunk.ChunkId == 0 && i.host.refusals.waits(g.GroupID) != nil {
			return false
		}
		defer func() {
			if fault := recover(); fault != nil {
				i.host.refusals.refuse(g.GroupID, fmt.Errorf("the group's data cannot be received: %v", fault))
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

// fits tells whether there is room for what was received, and for what becomes of it: the two are on
// the disk together.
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

// messages hands on what does not show that the log lost its end. Dragonboat panics over the rest.
func (i *intake) messages(next raftio.MessageHandler) raftio.MessageHandler {
	return func(batch raftpb.MessageBatch) {
		if i.deaf.Load() {
			return
		}
		batch.Requests = slices.DeleteFunc(batch.Requests, func(message raftpb.Message) bool {
			return message.Type == raftpb.Heartbeat && !i.agrees(message)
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

// remind repeats a leader's call to take over, until the group has another leader or the old one gives up.
// Dragonboat sends it once, and ignores it while committed entries are not applied, which is the rule under
// load: the group would take no writes for an election's time, and keep its leader. Raft allows any message
// to come twice, and repeats are of a past term once the replica campaigns.
func (i *intake) remind(next raftio.MessageHandler, batch raftpb.MessageBatch, call raftpb.Message) {
	g := i.host.Replica(call.ShardID)
	if g == nil || g.ID != call.To {
		return
	}
	another, over := g.leader.another(), time.After(ElectionRTT*i.host.options.RTT)
	go func() {
		for pause := time.Millisecond; ; pause += pause / 2 {
			select {
			case <-another:
				return
			case <-over:
				return
			case <-g.life.Done():
				return
			case <-time.After(pause):
			}
			if !i.deaf.Load() {
				batch.Requests = []raftpb.Message{call}
				next(batch)
			}
		}
	}()
}

// agrees tells whether the log has what a leader counts on. A heartbeat's commit index is one that
// this replica has acknowledged: after it was synced. No lock is taken here under which anybody waits for
// a sync: other groups' messages wait behind this one.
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
		g.doubts.Store(0)
		return true
	}
	if g.doubts.Add(1) == doubtsMax && i.deaf.CompareAndSwap(false, true) {
		i.host.options.Listener.Fail(i.host.lostEnd(g.GroupID, last, message.Commit))
	}
	return false
}
