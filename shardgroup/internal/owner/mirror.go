package owner

import (
	"context"
	"time"

	"github.com/skerrydb/skerry/internal/mirrorstate"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// mirrorSilence is how long a mirror's state may stay unchanged while the mirror counts as running. A mirror writes it
// every 3 s.
const mirrorSilence = 8 * time.Second

// mirrorSighting is a read of the state of the mirror that has reserved the bucket.
type mirrorSighting struct {
	mirrorstate.Head
	read time.Time
	// written is the last time at which the mirror may have written. After the first read it follows from changes of the
	// state, so that the mirror's clock does not matter.
	written time.Time
}

// watchMirror reads the mirror's state if the owner is a mirror. The caller holds g.turn.
func (g *Guard) watchMirror(ctx context.Context, s sighting) {
	owner := s.owner()
	if owner == nil || !owner.Mirror {
		g.mirror.Store(nil)
		return
	}
	now := &mirrorSighting{read: time.Now()}
	content, _, err := g.bucket.GetRange(ctx, mirrorstate.Name, 0, mirrorstate.HeadBytes)
	if err == nil {
		now.Head, err = mirrorstate.ParseHead(content)
	}
	if err != nil || now.ID != owner.ClusterID || now.Cluster != s.cluster.GetClusterId() {
		g.mirror.Store(nil) // Doctor then says that the progress is not known.
		return
	}
	switch last := g.mirror.Load(); {
	case last == nil:
		now.written = now.Progress.Reported
	case last.Writes != now.Writes || last.written.After(now.read):
		now.written = now.read
	default:
		now.written = last.written
	}
	g.mirror.Store(now)
}

func (m *mirrorSighting) report() *nodev1.MirrorReport {
	if m == nil {
		return nil
	}
	phase := m.Progress.Phase
	if m.Finished {
		phase = mirrorstate.Finished
	}
	silent := max(0, m.read.Sub(m.written))
	return &nodev1.MirrorReport{
		ToSkerry: m.ToSkerry, Phase: string(phase), Running: m.Holder != "" && silent < mirrorSilence, Finishing: m.Finishing,
		Lag: int64(m.Progress.Lag + silent), Added: m.Progress.Added, Forgotten: m.Progress.Forgotten, Flags: m.Progress.Flags,
		Age: int64(time.Since(m.read)),
	}
}

// ExpectsSegmentsFrom returns the time from which every segment in the bucket must have been added to this cluster. It
// returns false if segments may rightly go to another metastore, or the index is known to be incomplete. Earlier
// segments may have been compacted elsewhere, or left out by a rebuild.
func (b *Bucket) ExpectsSegmentsFrom() (time.Time, bool) {
	g := b.guard.Load()
	cluster, _ := b.cluster.Watch()
	if g == nil || cluster.GetRestoration().Open() || b.Outdated() {
		return time.Time{}, false
	}
	if m := g.mirror.Load(); m != nil {
		return m.Progress.Reported.Add(-m.Progress.Lag), m.ToSkerry && !m.Progress.Reported.IsZero()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.owner.isOf(cluster) || g.missing {
		return time.Time{}, false
	}
	return time.Unix(0, max(g.owner.Since.UnixNano(), b.State().GetIndexedBefore())), true
}
