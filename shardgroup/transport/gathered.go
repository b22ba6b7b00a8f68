package transport

import (
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// gatherFor is how long heartbeats wait to be batched with those of other groups.
	gatherFor = 3 * time.Millisecond
	// gatherCommitsFor is how long commit notifications wait. At 100 or more entries per second, the group's next entry arrives
	// within this time and makes the notification unnecessary.
	gatherCommitsFor = 10 * time.Millisecond
	gatherMax        = 4096 // maximum number of waiting messages
)

// gathered holds non-urgent messages, which are delayed briefly so that several groups share a frame. They are sent before any
// later message, so the order is preserved. Two kinds of message are not urgent:
//
//   - Heartbeats and their responses, except those with a hint, which confirm leadership for a read.
//   - Commit notifications: Replicate messages without entries. A leader sends one after each entry, and the next entry carries
//     the same information. If that entry comes in time, the notification and its response are saved. A follower that reads
//     meanwhile learns the commit index from the heartbeat that confirms leadership.
type gathered struct {
	waiting raftpb.MessageBatch
	most    time.Duration // the delay with which the flush timer was last set
	flush   *time.Timer   // sends the waiting messages
}

// hold queues a batch and returns true if none of its messages is urgent.
func (g *gathered) hold(batch raftpb.MessageBatch) bool {
	if len(g.waiting.Requests)+len(batch.Requests) > gatherMax {
		return false
	}
	most := gatherCommitsFor
	for i := range batch.Requests {
		switch m := &batch.Requests[i]; {
		case !canDelay(m):
			return false
		case !onlyCommits(m):
			most = gatherFor
		}
	}
	if len(g.waiting.Requests) == 0 || most < g.most {
		g.most = most
		g.flush.Reset(most)
	}
	waiting := append(dropRedundant(g.waiting.Requests, batch.Requests), batch.Requests...) // copy the messages, because the caller owns the slice
	g.waiting, g.waiting.Requests = batch, waiting
	return true
}

// with returns the waiting messages followed by the batch, and empties the queue. The result is valid until the next call of
// hold.
func (g *gathered) with(batch raftpb.MessageBatch) raftpb.MessageBatch {
	waiting := g.waiting
	if len(waiting.Requests) == 0 {
		return batch
	}
	g.flush.Stop()
	g.waiting.Requests = waiting.Requests[:0]
	if len(batch.Requests) == 0 {
		return waiting
	}
	left := dropRedundant(waiting.Requests, batch.Requests)
	batch.Requests = slices.Concat(left, batch.Requests)
	return batch
}

func canDelay(m *raftpb.Message) bool {
	switch m.Type {
	case raftpb.Heartbeat, raftpb.HeartbeatResp:
		return m.Hint == 0 && m.HintHigh == 0
	default:
		return onlyCommits(m)
	}
}

func onlyCommits(m *raftpb.Message) bool { return m.Type == raftpb.Replicate && len(m.Entries) == 0 }

// dropRedundant removes the waiting commit notifications that a message in others makes redundant.
func dropRedundant(waiting, others []raftpb.Message) []raftpb.Message {
	return slices.DeleteFunc(waiting, func(m raftpb.Message) bool {
		return onlyCommits(&m) && slices.ContainsFunc(others, func(o raftpb.Message) bool {
			return o.Type == raftpb.Replicate && o.ShardID == m.ShardID && o.To == m.To && o.From == m.From && o.Term == m.Term &&
				o.LogIndex >= m.LogIndex && o.Commit >= m.Commit
		})
	})
}
