package crashes

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file hands the losses on to the group's next leader (invariant limits-outlast-leaders).

// Bequest returns the confirmed losses, with their ages at Unix time 0. So they change only when a loss does.
func (t *Tracker) Bequest(now time.Time) []*nodev1.Loss {
	now = now.Round(0) // Ages by the monotonic clock would drift against Unix time.
	losses, _ := t.Losses(now)
	return aged(slices.DeleteFunc(losses, (*nodev1.Loss).GetPending), -now.UnixNano())
}

// Inherit adopts the Bequest of an earlier leader.
func (t *Tracker) Inherit(losses []*nodev1.Loss) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inherited = losses
}

// inheritedAt returns the inherited losses that are recent. A wrong clock of their leader may have put them in the future.
func (t *Tracker) inheritedAt(now time.Time) []*nodev1.Loss {
	stale := func(l *nodev1.Loss) bool { return l.AgeNanos > int64(keptFor) || l.AgeNanos < -int64(time.Minute) }
	return slices.DeleteFunc(aged(t.inherited, now.UnixNano()), stale)
}

// aged returns copies of losses that are older by some nanoseconds.
func aged(losses []*nodev1.Loss, nanos int64) (older []*nodev1.Loss) {
	for _, l := range losses {
		l = proto.CloneOf(l)
		l.AgeNanos += nanos
		if l.RecoveredNanos != nil {
			*l.RecoveredNanos += nanos
		}
		older = append(older, l)
	}
	return older
}
