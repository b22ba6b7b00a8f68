package transport

import (
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// gatherFor is how long heartbeats wait to be batched with those of other groups.
	gatherFor = 3 * time.Millisecond
	// gatherCommitsFor is the delay for a message that only announces a new commit index. If a group writes 100 or more entries per
	// second, its next entry is sent within this delay. That entry carries the commit index too, so the delayed message can be dropped.
	gatherCommitsFor = 10 * time.Millisecond
	gatherMax        = 4096 // maximum number of waiting messages
)

// gathered holds non-urgent messages, which are delayed briefly so that several groups share a frame. They are sent before any
// later message, so the order is preserved. Two kinds of message are not urgent:
//
//   - Heartbeats and their responses, except those that confirm leadership for a read (their Hint is set).
//   - Commit notifications: Replicate messages without entries. A leader sends one after each entry, and the next entry carries
//     the same information. If that entry comes in time, neither the notification nor its response has to be sent. A follower
//     that serves a read meanwhile learns the commit index from the heartbeat that confirms leadership.
type gathered struct {
	waiting raftpb.MessageBatch
	most    time.Duration // the delay with which the flush timer was last set
	flush   *time.Timer   // sends the waiting messages
}

// hold queues a batch for later if none of its messages is urgent. It reports whether it queued the batch.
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

// with returns the waiting messages followed by those of the given batch, and empties the queue. The result is valid until
// gathered.hold is called again.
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

// dropRedundant removes each waiting commit notification that is made redundant by a message in the second list.
func dropRedundant(waiting, others []raftpb.Message) []raftpb.Message {
	return slices.DeleteFunc(waiting, func(m raftpb.Message) bool {
		return onlyCommits(&m) && slices.ContainsFunc(others, func(o raftpb.Message) bool {
			return o.Type == raftpb.Replicate && o.ShardID == m.ShardID && o.To == m.To && o.From == m.From && o.Term == m.Term &&
				o.LogIndex >= m.LogIndex && o.Commit >= m.Commit
		})
	})
}
