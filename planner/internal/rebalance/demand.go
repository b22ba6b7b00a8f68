package rebalance

import (
	"fmt"
	"math"
	"slices"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// usableAdds is the fraction of the setting group-adds that plans may use.
	usableAdds = 0.75
	// usableCores is the most that one group's streams may take on its leader, because much of a group's work is serial.
	usableCores = 1.5
	// Adds and compaction of all groups may take crowdedShare of the cores of a node that leads streams.
	crowdedShare = 0.7
	// A node's measured CPU time counts for at most slowestNode times the estimate for its load. More than that has other causes,
	// such as a backup, which further groups would not relieve.
	slowestNode = 4
)

// narrowSegment is the work that the setting group-adds counts as one segment: the add, and the results for five tenants.
var narrowSegment = (&nodev1.Load{Adds: 1, AddedBytes: 2 << 10, Results: 5}).WriteProcessors()

// demand is the work of all streams together, in both of the units in which the capacity of a group can be known.
type demand struct {
	// adds is the rate of segments, in which a wide segment counts as several narrow ones.
	adds float64
	// cores is the CPU that the work takes on the groups' leaders.
	cores float64
}

func (d demand) times(factor float64) demand { return demand{factor * d.adds, factor * d.cores} }
func (d demand) atLeast(o demand) demand     { return demand{max(d.adds, o.adds), max(d.cores, o.cores)} }

// nodeLoad is a node's estimated CPU usage in cores, for all its work and for adds and compaction alone.
type nodeLoad struct{ all, writes float64 }

func (c Cluster) nodeLoads(atoms []*atom) map[string]nodeLoad {
	loads := map[string]nodeLoad{}
	for _, a := range atoms {
		g := c.Groups[a.server]
		reads := (a.load.Processors() - a.load.WriteProcessors()) / float64(len(g.Nodes))
		for _, node := range g.Nodes {
			writes := a.load.WriteProcessors()
			if node != g.Leader {
				writes *= nodev1.FollowerShare
			}
			loads[node] = nodeLoad{loads[node].all + reads + writes, loads[node].writes + writes}
		}
	}
	return loads
}

// demandOf returns the work of the streams. The estimated costs only divide a node's measured CPU time among its kinds of work,
// so the result holds for slow and fast cores. The second result describes a leader of streams whose node is nearly full of adds
// and compaction, its tenants' included, or is empty.
func (c Cluster) demandOf(ofStreams, ofTenants []*atom) (d demand, crowded string) {
	loads := c.nodeLoads(slices.Concat(ofStreams, ofTenants))
	all := sum(ofStreams)
	d.adds = max(all.GetAdds(), all.WriteProcessors()/narrowSegment)
	for _, a := range ofStreams {
		leader := c.Groups[a.server].Leader
		cpu, load := c.CPUs[leader], loads[leader]
		slowness := 1.0
		if cpu != nil && load.all > 0 {
			slowness = min(cpu.GetBusy()/load.all, slowestNode)
		}
		cost := slowness
		if cpu.GetBusy() > crowdedShare*cpu.GetCores() {
			cost = max(cost, 1) // Queries are timed by the clock, so on a full node their waits would hide the writes.
		}
		d.cores += cost * a.load.WriteProcessors()
		if writing := slowness * load.writes; cpu != nil && writing > crowdedShare*cpu.GetCores() {
			crowded = fmt.Sprintf("writes and compaction take %.2f of the %.2f cores of node %s, which leads a stream group",
				writing, cpu.GetCores(), leader)
		}
	}
	return d, crowded
}

// nodeCores returns the cores of the smallest node, because any node may get a group's leader. It returns 0 if the setting
// group-adds determines what a group can take: if an operator has set it, or if no node reports its cores.
func (c Cluster) nodeCores() (least float64) {
	if c.settings().GetGroupAdds() > 0 {
		return 0
	}
	for _, cpu := range c.CPUs {
		if least == 0 || cpu.GetCores() < least {
			least = cpu.GetCores()
		}
	}
	return least
}

// groupCores returns the cores that one group's streams may take on its leader, or 0 like nodeCores.
func (c Cluster) groupCores() float64 { return min(nodev1.StreamsShare*c.nodeCores(), usableCores) }

// groupsFor returns how many groups the work needs.
func (c Cluster) groupsFor(d demand) int {
	groups := d.adds / (usableAdds * float64(c.settings().GroupAddsOrDefault()))
	if cores := c.groupCores(); cores > 0 {
		groups = d.cores / cores
	}
	return max(1, int(math.Ceil(groups)))
}

// usefulGroups returns the number of stream groups that the nodes have CPU for. More would share the same cores, and only make
// queries dearer.
func (c Cluster) usefulGroups() int {
	cores := c.groupCores()
	if cores == 0 {
		return math.MaxInt
	}
	return c.Capacity.StreamGroups * int(math.Ceil(nodev1.StreamsShare*c.nodeCores()/cores))
}

// describe says what the work is, and how many groups it needs. The rate is that of the AddBlock calls.
func (c Cluster) describe(d demand, rate float64) string {
	calls := fmt.Sprintf("%.0f AddBlock calls per second", rate)
	switch cores := c.groupCores(); {
	case cores > 0:
		calls += fmt.Sprintf(" and their compaction take %.2f cores; at %.2f for each group they", d.cores, cores)
	case d.adds > 1.1*rate:
		calls += fmt.Sprintf(", which are as much work as %.0f narrow segments,", d.adds)
	}
	return fmt.Sprintf("%s need %d groups", calls, c.groupsFor(d))
}
