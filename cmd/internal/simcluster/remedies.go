package simcluster

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This file has what an operator does about the problems that a scan reports. The model stands in for the operator's
// knowledge: an overriding flag is given only for the reason that the manual names (recovery.md).

// mayLack reports whether the index may lack a profile, because it has expired, is lost, or was deleted or removed.
func (m *model) mayLack(d *datum) bool {
	m.noteDue(d)
	return d.givenUp || d.mayBeDeleted() || !d.due.IsZero()
}

// consider decides about the problems of a scan's report, before the operator repeats the command.
func (o *operation) consider(report *recovery.ScanReport) {
	m := o.model
	m.mu.Lock()
	defer m.mu.Unlock()
	unexplained := map[rebuild.Verdict]bool{}
	for _, f := range report.Findings {
		found := m.objects[f.Object]
		explained := found != nil && slices.ContainsFunc(found.data.all(), m.mayLack)
		unexplained[f.Verdict] = unexplained[f.Verdict] || !explained
		if explained && (f.Verdict == rebuild.Refused || f.Verdict == rebuild.Damaged) {
			found.events = append(found.events, m.log("%s is moved out of the bucket by #%d", f.Object, o.number))
			m.bucket.spoil(f.Object, nil)
		}
	}
	if report.Verdicts[rebuild.Absent] > 0 && !unexplained[rebuild.Absent] {
		m.log("#%d adds -drop-absent", o.number)
		o.dropAbsent = true
	}
	if report.Verdicts[rebuild.Overlapping] > 0 && !unexplained[rebuild.Overlapping] {
		m.log("#%d adds -overlapping skip", o.number)
		o.decisions.Overlapping = rebuild.SkipOverlapping
	}
}

// removeBroken removes the listed blocks whose objects have been lost or damaged for a while, as skerry doctor advises.
// A restore or an undo may list such a block after its first operator has found it unlisted.
func (s *simulation) removeBroken(ctx context.Context) {
	o := &operation{simulation: s}
	for sleep(ctx, time.Minute) {
		var broken []*metastorev1.BlockList
		s.model.locked(func() {
			for name, x := range s.model.objects {
				if x.lost && time.Since(x.owed) < time.Minute && time.Since(x.removing) > time.Minute {
					at, _ := blockobject.Parse(name)
					tenant := strings.TrimPrefix(at.Directory, blockobject.AnonymousDirectory)
					broken = append(broken, &metastorev1.BlockList{Tenant: tenant, Shard: at.Shard, Blocks: []string{at.ID.String()}})
					x.kept = true
				}
			}
		})
		for i := range broken {
			_, _ = o.commands(s.live.Load()).RemoveBlocks(ctx, broken[i:i+1], recovery.RemoveOptions{}) // The next round repeats it.
		}
	}
}
