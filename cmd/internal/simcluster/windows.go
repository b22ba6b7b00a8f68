package simcluster

import (
	"context"
	"math"
	"time"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This file has the deletion of a window, and its model (invariant windows-hold).

// deleteWindow mostly deletes some recent seconds, whose blocks are still being compacted. Other windows lie in the
// cluster's past, or have no end.
func (o *operation) deleteWindow(ctx context.Context) error {
	age, length := time.Minute, 10*time.Second
	if o.random.IntN(4) == 0 {
		age, length = 7*24*time.Hour, 48*time.Hour
	}
	from := time.Now().UnixMilli() - o.random.Int64N(age.Milliseconds())
	window := raftlogv1.Window{From: from, To: from + o.random.Int64N(length.Milliseconds())}
	if o.random.IntN(8) == 0 {
		window.To = math.MaxInt64 / int64(time.Millisecond)
	}
	o.say("chooses the window %s", window.Describe("from %s to %s"))
	return o.deleteIn(ctx, window)
}

// fate is what the deletion of a window does to a profile.
type fate int

const (
	// shown is the fate of a profile whose blocks did not overlap the window at the deletion.
	shown fate = iota
	// undecided is that of a profile outside the window, which was in a block that overlaps it. The model does not know
	// whether the index had that block at the deletion, so the first query afterwards decides.
	undecided
	// withBlock is that of such a profile which has gone, and inside that of a profile in the window.
	withBlock
	inside
)

// startDeletion records that an operator sets out to delete something.
func (m *model) startDeletion(x *deletion) {
	m.mu.Lock()
	defer m.mu.Unlock()
	x.deletions = append(x.deletions, x)
	if !x.window.Whole() {
		x.fates = map[*datum]fate{}
		for _, o := range m.objects {
			x.note(o)
		}
	}
}

// noteInWindows applies the windows to a new object. After a deletion only segments count, which may arrive late: no
// job may bring a profile into a window. The caller holds m.mu.
func (m *model) noteInWindows(o *object) {
	for _, t := range m.tenants {
		for _, x := range t.deletions {
			if !x.window.Whole() && (x.done.IsZero() || o.level == 0) {
				x.note(o)
			}
		}
	}
}

// note sets the fates of the service's profiles in an object, if the tenant's data in it overlaps the window.
func (x *deletion) note(o *object) {
	endsInTime := func(d *datum) bool { return d.push().made.UnixMilli() >= x.window.From }
	startsInTime := func(d *datum) bool { return d.push().made.Add(-profileLength).UnixMilli() <= x.window.To }
	var ends, starts bool
	for _, d := range o.data.all() {
		ends = ends || d.tenant == x.tenant && endsInTime(d)
		starts = starts || d.tenant == x.tenant && startsInTime(d)
	}
	for _, d := range o.data[x.name+"/"+x.service] {
		if endsInTime(d) && startsInTime(d) {
			x.fates[d] = inside
		} else if ends && starts && x.fates[d] == shown {
			x.fates[d] = undecided
		}
	}
}

// decideFate holds the cluster to what a query has shown of a profile after a deletion. The caller holds m.mu.
func (m *model) decideFate(d *datum, call time.Time, found bool) {
	for _, x := range d.tenant.deletions {
		if x.fates[d] != undecided || x.done.IsZero() || !x.done.Before(call) || m.mayBeStale(call) {
			continue
		}
		x.fates[d] = shown
		switch {
		case found:
		case m.expect(d, call) == present: // Nothing but this deletion explains the absence.
			x.fates[d] = withBlock
		default:
			x.fates[d] = undecided
		}
	}
}

// wentWithBlock reports whether a profile outside a window must stay away, because it has gone with its block.
func (m *model) wentWithBlock(x *deletion, d *datum) bool {
	return x.fates[d] == withBlock && d.made.Before(x.started) && !x.forgotten && !m.mayReturnFromSource(x, d)
}
