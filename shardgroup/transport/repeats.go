package transport

import (
	"maps"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// repeatBytesMin is a threshold: a duplicate message is dropped only if its entries are larger than this.
	repeatBytesMin = 256 << 10
	// repeatBytesPerSecond is the assumed speed of the network. It is used to estimate a message's transfer time, which is added to
	// the period in which duplicates of that message are dropped.
	repeatBytesPerSecond = 16 << 20
	// repeatsMax limits the number of replicas that are tracked per connection.
	repeatsMax = 256
)

// repeats suppresses duplicates of the large messages that a connection sent recently. A leader resends a replica's missing
// entries after each heartbeat response, which can mean tens of megabytes while the first copy is still in flight. Dropping the
// duplicates for a while is safe, because Raft tolerates lost messages and sends them again. A new connection remembers no
// messages, so a message that was lost with the old connection can be resent at once.
//
// Only the sending goroutine may use it.
type repeats struct {
	within time.Duration // how long duplicates are dropped after a send; 0 disables dropping
	last   map[replica]largeMessage
}

// replica identifies the recipient of a message.
type replica struct{ shard, replica uint64 }

// largeMessage identifies a sent message by its Raft term and by the log index just before its first entry. It also holds the time
// until which duplicates of the message are dropped.
type largeMessage struct {
	term, after uint64
	until       time.Time
}

// take returns the messages of a batch that should be sent, and the number of dropped duplicates. It records the returned
// messages as sent. The caller must report the outcome of the send with repeats.sent or repeats.lost.
func (r *repeats) take(messages []raftpb.Message, now time.Time) ([]raftpb.Message, int) {
	dropped := 0
	kept := messages
	for i, message := range messages {
		switch {
		case r.repeated(message, now):
			if dropped == 0 { // copy, because the caller still uses its slice
				kept = append(make([]raftpb.Message, 0, len(messages)), messages[:i]...)
			}
			dropped++
			continue
		case dropped > 0:
			kept = append(kept, message)
		}
		r.note(message, now)
	}
	return kept, dropped
}

// sent is called after messages have been written. It restarts the period in which their duplicates are dropped.
func (r *repeats) sent(messages []raftpb.Message, now time.Time) {
	for _, message := range messages {
		r.note(message, now)
	}
}

// lost forgets all tracked messages after a failed send, so that they can be resent.
func (r *repeats) lost() { clear(r.last) }

func (r *repeats) repeated(message raftpb.Message, now time.Time) bool {
	if message.Type != raftpb.Replicate || len(r.last) == 0 {
		return false
	}
	last, ok := r.last[replica{message.ShardID, message.To}]
	return ok && last.term == message.Term && last.after == message.LogIndex && now.Before(last.until) && entryBytes(message) > repeatBytesMin
}

func (r *repeats) note(message raftpb.Message, now time.Time) {
	if r.within == 0 || message.Type != raftpb.Replicate {
		return
	}
	bytes := entryBytes(message)
	if bytes <= repeatBytesMin {
		return
	}
	to := replica{message.ShardID, message.To}
	if _, known := r.last[to]; !known && len(r.last) >= repeatsMax {
		r.forget(now)
	}
	if r.last == nil {
		r.last = map[replica]largeMessage{}
	}
	window := r.within + time.Duration(bytes)*time.Second/repeatBytesPerSecond
	r.last[to] = largeMessage{term: message.Term, after: message.LogIndex, until: now.Add(window)}
}

// forget makes room by removing the expired records, or all records if that is not enough.
func (r *repeats) forget(now time.Time) {
	maps.DeleteFunc(r.last, func(_ replica, message largeMessage) bool { return !now.Before(message.until) })
	if len(r.last) >= repeatsMax {
		clear(r.last)
	}
}

func entryBytes(message raftpb.Message) int {
	bytes := 0
	for i := range message.Entries {
		bytes += len(message.Entries[i].Cmd)
	}
	return bytes
}
