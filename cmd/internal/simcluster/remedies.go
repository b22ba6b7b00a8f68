package simcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/internal/partial"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This file has what an operator does about the problems that a scan reports. The model stands in for the operator's
// knowledge: an overriding flag is given only for the reason that the manual names (recovery.md).

// consider decides about the problems of a scan's report, before the operator repeats the command.
func (o *operation) consider(report *recovery.ScanReport) {
	if report.Verdicts[rebuild.Unreadable] > 0 { // The other problems may follow from these objects.
		for _, f := range report.Findings {
			if f.Verdict == rebuild.Unreadable && !o.model.bucket.withhold(f.Object, nil) {
				o.model.violate(RuleCommand, fmt.Sprintf("%s reports %v, but only the bucket has failed", o.name, f), nil)
			}
		}
		o.released = true
		return
	}
	if slices.ContainsFunc(report.Findings, overlaps) {
		o.considerOverlaps(report)
	}
	m := o.model
	m.mu.Lock()
	defer m.mu.Unlock()
	mayDrop := report.Verdicts[rebuild.Absent] > 0
	for _, f := range report.Findings {
		found := m.objects[f.Object]
		explained := found != nil && slices.ContainsFunc(found.data.all(), m.mayLack)
		mayDrop = mayDrop && (explained || f.Verdict != rebuild.Absent)
		if explained && !overlaps(f) && (f.Verdict == rebuild.Refused || f.Verdict == rebuild.Damaged) {
			found.events = append(found.events, m.log("%s is moved out of the bucket by #%d", f.Object, o.number))
			m.bucket.spoil(f.Object, nil)
		} else if f.Verdict == rebuild.Refused {
			o.refusal = f.Object + ": " + f.Detail
		}
	}
	if mayDrop {
		m.log("#%d adds -drop-absent", o.number)
		o.dropAbsent = true
	}
}

// These patterns find the names of objects in messages.
var (
	letterName = regexp.MustCompile(blockobject.DeadLetterPrefix + `\S+`)
	blockName  = regexp.MustCompile(blockobject.BlockPrefix + `\S+`)
)

// letterOf returns the dead letter that keeps an overlapping segment from being skipped, or "".
func letterOf(f rebuild.Finding) string { return letterName.FindString(f.Detail) }

func overlaps(f rebuild.Finding) bool { return f.Verdict == rebuild.Overlapping || letterOf(f) != "" }

// considerOverlaps looks at which profiles of the overlapping blocks the index lacks. If none of them is wanted, it skips
// the blocks. It adds them only if an exception explains each overlap. Otherwise the command keeps failing.
func (o *operation) considerOverlaps(report *recovery.ScanReport) {
	nodes := o.live.Load().addresses() // After recover -from the router does not serve until it is restarted.
	if len(nodes) == 0 {
		return
	}
	conn, err := o.dial(nodes[0])
	if err != nil {
		return
	}
	defer conn.Close()
	m, listed := o.model, map[*datum]bool{}
	for _, t := range m.tenants {
		response, err := ask(partial.Refuse(o.life), metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadata, o.everything(t))
		if err != nil {
			return
		}
		for _, block := range response.GetBlocks() {
			for _, d := range m.dataOf(block) {
				listed[d.push()] = true
			}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	wanted := func(d *datum) bool { return !m.maySkip(d, listed) }
	var all, explained, unexplained []*object
	for _, f := range report.Findings {
		if !overlaps(f) {
			continue
		}
		found := m.objects[f.Object]
		all = append(all, found)
		if m.mayNeedDecision(found, listed) || o.restoresPartial && found.hasListedRetry(listed) {
			explained = append(explained, found)
		} else if slices.ContainsFunc(found.data.all(), wanted) {
			unexplained = append(unexplained, found)
		}
	}
	// A block that is left out leaves other blocks of the same segments, and other sources of the same results, overlapping too.
	for i := 0; i < len(explained); i++ {
		unexplained = slices.DeleteFunc(unexplained, func(other *object) bool {
			related := other.sharesBlock(explained[i])
			if related {
				explained = append(explained, other)
			}
			return related
		})
	}
	if len(unexplained) > 0 {
		return
	}
	decision := rebuild.SkipOverlapping
	if len(explained) > 0 {
		decision = rebuild.AddOverlapping
		askTwice(all, listed)
	}
	m.log("#%d adds -overlapping %s", o.number, decision)
	if decision == rebuild.AddOverlapping && !o.addedOverlaps {
		o.addedOverlaps = true
		m.overlapAdds.running++
	}
	o.decisions.Overlapping = decision
	for _, f := range report.Findings {
		if letter := letterOf(f); letter != "" && decision == rebuild.SkipOverlapping {
			m.log("%s is moved out of the bucket by #%d", letter, o.number)
			m.bucket.spoil(letter, nil)
		}
	}
}

// sharesBlock reports whether two blocks have profiles that came in the same segment, or are segments of the same job.
func (o *object) sharesBlock(other *object) bool {
	together := func(a, b *datum) bool {
		sameJob := func(result *object) bool { return result.level == 1 && slices.Contains(b.objects, result) }
		return a.objects[0] == b.objects[0] || o.level+other.level == 0 && slices.ContainsFunc(a.objects, sameJob)
	}
	return slices.ContainsFunc(o.data.all(), func(d *datum) bool {
		return slices.ContainsFunc(other.data.all(), func(x *datum) bool { return together(d, x) })
	})
}

// rebuildIfAdvised runs a rebuild if skerry doctor finds an unindexed object that has only deleted data.
func (s *simulation) rebuildIfAdvised() error {
	found, err := s.live.Load().warnings(s.life)
	for _, f := range found {
		deleted := false
		s.model.locked(func() {
			named := s.model.objects[blockName.FindString(f.Cause)]
			deleted = named != nil && named.mayNeedRebuild()
		})
		if f.Code == "bucket-not-indexed" && deleted {
			o := &operation{simulation: s, kind: kind{name: "rebuild"}, random: rand.New(rand.NewPCG(rand.Uint64(), 0))}
			s.model.log("doctor advises a rebuild: %s", f.Cause)
			return o.rebuild(s.life)
		}
	}
	return err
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
			_, _ = repair.RemoveBlocks(ctx, o.commands(s.live.Load()), broken[i:i+1], repair.RemoveOptions{}) // The next round repeats it.
		}
	}
}
