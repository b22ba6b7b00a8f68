package rebalance

import (
	"fmt"
	"math"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// Streams are gathered only into as many groups as could take headroom times the peak of their work.
	headroom = 3
	// A peak is remembered for at least peakFactor times the setting rebalance-after, or for fallsAfter if that is
	// shorter. By default the two are equal.
	peakFactor = 300
)

// addsHistory is what the directory's leader has seen of the streams' work.
type addsHistory struct {
	// peak is the most work of the period that started at the time since, and earlierPeak is that of the period before.
	peak, earlierPeak demand
	since             planner.Time
	// complete is set once a whole period has been observed.
	complete bool
	// mostNeeded is the highest number of groups that the adds have needed.
	mostNeeded int
}

func (h *addsHistory) record(c Cluster, work demand) {
	period := min(peakFactor*c.settings().RebalanceAfterOrDefault(), fallsAfter)
	h.since = c.since(h.since, true)
	if c.Now.Sub(h.since) >= period {
		*h = addsHistory{earlierPeak: h.peak, since: c.Now, complete: true, mostNeeded: h.mostNeeded}
	}
	h.peak = h.peak.atLeast(work)
	h.mostNeeded = max(h.mostNeeded, c.groupsFor(work))
}

// streamCount is the number of groups that should share the streams.
type streamCount struct {
	have, want int
	why        string
	// work is the streams' current work, and need describes it.
	work demand
	need string
	// crowded is set if a leader of streams is short of CPU, whether or not the streams are the cause.
	crowded string
	// chosen is set if want is an operator's number.
	chosen bool
	// overloaded is set if want is above have because the groups are near their capacity.
	overloaded bool
	// spare says why fewer groups would do, if only a rebalance that an operator starts may gather the streams.
	spare string
}

// countStreamGroups returns how many groups should own streams: an operator's number, or else as few as the adds need, because each
// such group makes all queries dearer and can stop them all. The goal is nil unless an operator asks for the plan.
func (c Cluster) countStreamGroups(goal *clusterv1.RebalanceGoal, ofStreams, ofTenants []*atom) streamCount {
	have := len(held(ofStreams))
	work, crowded := c.demandOf(ofStreams, ofTenants)
	count := streamCount{have: have, want: have, work: work, crowded: crowded, need: c.describe(work, sum(ofStreams).GetAdds())}
	chosen := goal.GetStreamGroups()
	count.why = fmt.Sprintf("the rebalance request asks for %d of the groups to own streams", chosen)
	if chosen == 0 {
		chosen = c.ChosenStreamGroups()
		count.why = fmt.Sprintf("an operator chose to have %d of the groups own streams", chosen)
	}
	// Streams that move anyway get room to grow, as far as nodes have none. Otherwise the next rebalance would be due at
	// once, because the same streams measure higher on a node that has lost its other work.
	roomy := min(c.groupsFor(work.times(headroom)), c.Capacity.StreamGroups)
	switch needed := min(c.groupsFor(work), c.usefulGroups()); {
	case chosen > 0:
		count.want = int(chosen)
		count.chosen = true
	case needed > have:
		count.want = max(needed, roomy)
		count.why = count.need
		count.overloaded = true
	case roomy > have && c.missingGroups() > 0:
		count.want = roomy
		count.why = "the new nodes take their share of the streams"
	default:
		return c.gathering(count, goal != nil)
	}
	return count
}

// gathering returns the count for streams that have at least the groups that their adds need.
func (c Cluster) gathering(count streamCount, manual bool) streamCount {
	have := count.have
	count.why = ""
	peak := count.work.atLeast(c.history.peak).atLeast(c.history.earlierPeak)
	enough := c.groupsFor(peak.times(headroom))
	if c.Capacity.Nodes == 1 {
		enough = max(enough, 2) // skerry serve starts with two stream groups
	}
	why := fmt.Sprintf("%d groups own streams, but the recent peak of %.0f AddBlock calls per second leaves room in %d", have, peak.adds, enough)
	// The cluster undoes by itself only what it has seen the adds need. Any other number may come from an earlier release, and an
	// upgrade must move nothing. If there never was a rebalance, the cluster was even created with this number.
	spare := enough < have && c.history.complete && c.Rebalance != nil
	capped := max(min(enough, c.usefulGroups()), c.Capacity.StreamGroups)
	switch {
	case enough < have && c.history.mostNeeded >= have || spare && manual:
		count.want = enough
		count.why = why
	case capped < have && len(c.surplusGroups(0)) > 0: // nodes have left
		count.want = capped
		count.why = fmt.Sprintf("the remaining nodes need at most %d of the groups to own streams", capped)
	case spare:
		count.spare = why
	}
	return count
}

// ChosenStreamGroups returns the number of stream groups that an operator has chosen, or 0 if the number follows the adds.
func (c Cluster) ChosenStreamGroups() uint32 {
	if chosen := c.settings().GetStreamGroups(); chosen > 0 {
		return chosen
	}
	return c.streamGroupsOfLastRebalance()
}

// shortage returns a finding that says what limits the streams: their groups or the nodes. It returns nil if they are not near a
// limit. The finding has no command if a rebalance without options helps.
func (c Cluster) shortage(count streamCount) *nodev1.Finding {
	needed, useful, groups := c.groupsFor(count.work), c.usefulGroups(), len(c.Shared())
	more := min(needed, useful)
	tooFew := &nodev1.Finding{Code: findingcode.GroupsTooFew, Cause: fmt.Sprintf("%s, but the streams are in %d", count.need, count.have)}
	busy := &nodev1.Finding{
		Code: findingcode.NodesBusy, Cause: count.crowded,
		Command: "give the nodes more cores; or add nodes, as many in each zone, and run skerry rebalance start -wait",
	}
	switch {
	case needed > useful && count.have >= useful:
		busy.Cause = fmt.Sprintf("%s, but the nodes have CPU for only %d", count.need, useful)
		return busy
	case needed <= count.have && count.crowded != "" && c.nodeCores() > 0:
		return busy
	case needed <= count.have:
		return nil
	case count.have >= groups:
		tooFew.Cause = fmt.Sprintf("%s, but the cluster has only %d", count.need, groups)
		tooFew.Command = fmt.Sprintf("skerry groups create -count %d -fill", more-groups)
		if count.chosen {
			tooFew.Command += fmt.Sprintf(" -streams.groups %d", more)
		}
	case count.want < min(more, groups):
		tooFew.Cause = fmt.Sprintf("%s, but an operator chose %d", count.need, count.want)
		tooFew.Command = fmt.Sprintf("skerry rebalance start -wait -streams.groups %d", min(more, groups))
	}
	return tooFew
}

// filling raises the number of groups that own streams, for a rebalance that fills newly created groups with data. If segments make
// up much of the data, the new groups can get their fair share of the data only by taking streams.
func (s streamCount) filling(segmentBytes, tenantBytes uint64, groups int) streamCount {
	all := float64(segmentBytes + tenantBytes)
	if all <= countsFrom[bySize] {
		return s
	}
	shares := float64(groups) * float64(segmentBytes) / all
	if want := int(math.Round(shares)); want > s.want {
		s.want, s.why = want, fmt.Sprintf("segments make up %.1f times a group's fair share of the data", shares)
	}
	return s
}
