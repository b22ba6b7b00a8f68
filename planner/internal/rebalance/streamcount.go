package rebalance

import (
	"fmt"
	"math"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

const (
	// usableAdds is the fraction of a group's AddBlock rate limit (the setting group-adds) that plans may use.
	usableAdds = 0.75
	// Streams are gathered only into as many groups as could take headroom times the peak rate of adds.
	headroom = 3
	// A peak rate of adds is remembered for at least peakFactor times the setting rebalance-after, or for fallsAfter if that is
	// shorter. By default the two are equal.
	peakFactor = 300
)

// addsHistory is what the directory's leader has seen of the streams' rate of adds.
type addsHistory struct {
	// peak is the highest rate of the period that started at the time since, and earlierPeak is that of the period before.
	peak, earlierPeak float64
	since             planner.Time
	// complete is set once a whole period has been observed.
	complete bool
	// mostNeeded is the highest number of groups that the adds have needed.
	mostNeeded int
}

func (h *addsHistory) record(c Cluster, adds float64) {
	period := min(peakFactor*c.settings().RebalanceAfterOrDefault(), fallsAfter)
	h.since = c.since(h.since, true)
	if c.Now.Sub(h.since) >= period {
		*h = addsHistory{earlierPeak: h.peak, since: c.Now, complete: true, mostNeeded: h.mostNeeded}
	}
	h.peak = max(h.peak, adds)
	h.mostNeeded = max(h.mostNeeded, c.groupsFor(adds))
}

// groupsFor returns how many groups a rate of adds needs.
func (c Cluster) groupsFor(adds float64) int {
	return max(1, int(math.Ceil(adds/(usableAdds*float64(c.settings().GroupAddsOrDefault())))))
}

// streamCount is the number of groups that should share the streams.
type streamCount struct {
	have, want int
	why        string
	// adds is the streams' current rate of AddBlock calls.
	adds float64
	// chosen is set if want is an operator's number.
	chosen bool
	// overloaded is set if want is above have because the groups are near their AddBlock rate limit.
	overloaded bool
	// spare says why fewer groups would do, if only a rebalance that an operator starts may gather the streams.
	spare string
}

// countStreamGroups returns how many groups should own streams: an operator's number, or else as few as the adds need, because each
// such group makes all queries dearer and can stop them all. The goal is nil unless an operator asks for the plan.
func (c Cluster) countStreamGroups(goal *clusterv1.RebalanceGoal, have int, adds float64) streamCount {
	count := streamCount{have: have, want: have, adds: adds}
	chosen := goal.GetStreamGroups()
	count.why = fmt.Sprintf("the rebalance request asks for %d of the groups to own streams", chosen)
	if chosen == 0 {
		chosen = c.ChosenStreamGroups()
		count.why = fmt.Sprintf("an operator chose to have %d of the groups own streams", chosen)
	}
	switch needed := c.groupsFor(adds); {
	case chosen > 0:
		count.want = int(chosen)
		count.chosen = true
	case needed > have:
		count.want = needed
		count.why = fmt.Sprintf("%.0f AddBlock calls per second need %d groups", adds, needed)
		count.overloaded = true
	default:
		return c.gathering(have, adds, goal != nil)
	}
	return count
}

// gathering returns the count for streams that have at least the groups that their adds need.
func (c Cluster) gathering(have int, adds float64, manual bool) streamCount {
	count := streamCount{have: have, want: have, adds: adds}
	peak := max(adds, c.history.peak, c.history.earlierPeak)
	enough := c.groupsFor(headroom * peak)
	if c.Capacity.Nodes == 1 {
		enough = max(enough, 2) // skerry serve starts with two stream groups
	}
	if enough >= have {
		return count
	}
	why := fmt.Sprintf("%d groups own streams, but the recent peak of %.0f AddBlock calls per second leaves room in %d", have, peak, enough)
	// The cluster undoes by itself only what it has seen the adds need. Any other number may come from an earlier release, and an
	// upgrade must move nothing. If there never was a rebalance, the cluster was even created with this number.
	spare := c.history.complete && c.Rebalance != nil
	capped := max(enough, c.Capacity.StreamGroups)
	switch {
	case c.history.mostNeeded >= have || spare && manual:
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

// shortage returns a cause and a command for operators if the adds are near what the groups with streams can take. The command is
// empty if a rebalance without options spreads the streams.
func (c Cluster) shortage(count streamCount) (cause, command string) {
	needed, groups := c.groupsFor(count.adds), len(c.Shared())
	cause = fmt.Sprintf("%.0f AddBlock calls per second need %d groups", count.adds, needed)
	switch {
	case needed <= count.have:
		return "", ""
	case count.have >= groups:
		command = fmt.Sprintf("skerry groups create -count %d -fill", needed-groups)
		if count.chosen {
			command += fmt.Sprintf(" -streams.groups %d", needed)
		}
		return fmt.Sprintf("%s, but the cluster has only %d", cause, groups), command
	case count.want < min(needed, groups):
		return fmt.Sprintf("%s, but an operator chose %d", cause, count.want),
			fmt.Sprintf("skerry rebalance start -wait -streams.groups %d", min(needed, groups))
	}
	return fmt.Sprintf("%s, but the streams are in %d", cause, count.have), ""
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
