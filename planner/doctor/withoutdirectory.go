package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// WithoutDirectory returns the findings of a router that cannot reach the directory's leader. The parameter reason says why it
// cannot. The router has instead called each node in the cluster map directly. The parameter statuses holds the nodes' responses,
// in the order of the nodes in the map.
func WithoutDirectory(m *clusterv1.Map, statuses []*adminv1.NodeStatus, reason string) (findings []*nodev1.Finding) {
	alive, full := map[string]bool{}, map[string]bool{}
	disks := map[string]*nodev1.DiskReport{}
	var silent []*nodev1.Finding
	signs := signsOf(m.Proto(), statuses)
	for i, node := range m.Proto().GetNodes() {
		answer, id := statuses[i], node.GetNodeId()
		alive[id] = answer.GetError() == ""
		if !alive[id] && signs.running[id] {
			silent = append(silent, unreachableFinding(id, "the router cannot call it at "+whereIs(node)+": "+answer.GetError()))
		} else if !alive[id] && node.GetState() != clusterv1.NodeState_NODE_STATE_REMOVED {
			silent = append(silent, &nodev1.Finding{
				Severity: warning, Code: findingcode.NodeSilent, Subject: "node " + id,
				Cause:       "the router cannot reach the node at " + whereIs(node) + ": " + answer.GetError(),
				Consequence: "the node's replicas count as missing until the node responds again",
				Command:     "start the node again, or fix its network",
			})
		}
		if slices.ContainsFunc(answer.GetReplicas(), lacksSpace) {
			full[id], disks[id] = true, answer.GetDisk()
		}
	}
	halted := map[string][]uint64{}
	leaderless := map[string]*nodev1.Finding{} // one finding for groups that share their nodes and cause
	lost := map[string][]uint64{}
	for _, group := range m.Proto().GetGroups() {
		id := group.GetGroupId()
		nodes := haltedByDisks(group, alive, full)
		for _, node := range nodes {
			halted[node] = append(halted[node], id)
		}
		switch {
		case len(nodes) > 0:
		case id == clusterv1.DirectoryGroup:
			f := directoryFinding(m, alive, full, reason)
			if signs.led[id] && hasCode(silent, findingcode.NodeUnreachable) {
				f.Command = "the directory group has a quorum: " + openNodePort
			}
			findings = append(findings, f)
		case !signs.led[id]:
			up, remedy := members(m, group, alive, full)
			cause := fmt.Sprintf("none of the reachable replicas knows a leader; %d of %d nodes answer", up, len(group.GetReplicas()))
			key := cause + remedy
			if leaderless[key] == nil {
				leaderless[key] = &nodev1.Finding{Severity: critical, Code: findingcode.NoQuorum, Cause: cause, Command: remedy}
				findings = append(findings, leaderless[key])
			}
			lost[key] = append(lost[key], id)
			leaderless[key].Subject = nodev1.GroupNames(lost[key])
			leaderless[key].Consequence = cmp.Or(impact(m.Proto(), lost[key]...), "reads and writes in these groups fail")
		}
	}
	for _, node := range slices.Sorted(maps.Keys(full)) {
		findings = append(findings, disks[node].FullFinding(node, halted[node]))
	}
	return append(findings, silent...)
}

// haltedByDisks returns the nodes whose full disks cost a group its quorum. It returns nil if the group has a quorum, or would
// lack one even with free space.
func haltedByDisks(group *clusterv1.Group, alive, full map[string]bool) []string {
	voters, running := group.Voters(), 0
	var stopped []string
	for _, voter := range voters {
		switch id := voter.GetNodeId(); {
		case full[id]:
			stopped = append(stopped, id)
		case alive[id]:
			running++
		}
	}
	if quorum := len(voters)/2 + 1; running >= quorum || running+len(stopped) < quorum {
		return nil
	}
	return stopped
}

// lacksSpace reports whether a replica waits for space on its node's disk.
func lacksSpace(replica *nodev1.GroupReplica) bool {
	return replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_SUSPENDED
}

func directoryFinding(m *clusterv1.Map, alive, full map[string]bool, reason string) *nodev1.Finding {
	group := m.Group(clusterv1.DirectoryGroup)
	up, remedy := members(m, group, alive, full)
	remedy += directoryRecovery(m, alive)
	return &nodev1.Finding{
		Severity: critical, Code: findingcode.DirectoryUnavailable, Subject: fmt.Sprintf("group %d", clusterv1.DirectoryGroup),
		Cause: fmt.Sprintf("the directory group's leader does not answer (%s); %d of the group's %d nodes answer", reason, up, len(group.GetReplicas())),
		Consequence: fmt.Sprintf("groups that have a quorum keep serving with the current cluster map, version %d; "+
			"nodes, groups and ranges cannot change, and lost replicas are not rebuilt", m.Version()),
		Command: remedy,
	}
}

// directoryRecovery returns advice on how to recover the directory if its unreachable voters are permanently lost. It returns ""
// while a majority of the voters responds, because `skerry recover` is rejected in that case.
func directoryRecovery(m *clusterv1.Map, alive map[string]bool) string {
	voters := m.Group(clusterv1.DirectoryGroup).Voters()
	answering := countFunc(voters, func(voter *clusterv1.Replica) bool { return alive[voter.GetNodeId()] })
	if 2*answering > len(voters) {
		return ""
	}
	for _, node := range m.Proto().GetNodes() {
		if alive[node.GetNodeId()] && !node.Gone() {
			return "; if the unreachable nodes are lost for good: " + shell.Command("recover -from ?", node.GetApiAddress())
		}
	}
	return "; if all nodes are lost for good, start new ones, and restore a backup: skerry init -nodes HOST:PORT,... -restore BACKUP"
}

// members counts a group's reachable nodes, and returns advice about the others.
func members(m *clusterv1.Map, group *clusterv1.Group, alive, full map[string]bool) (up int, remedy string) {
	var down, filled, well []string
	for _, replica := range group.GetReplicas() {
		id := replica.GetNodeId()
		place := id + " (" + whereIs(m.Node(id)) + ")"
		switch {
		case !alive[id]:
			down = append(down, place)
			continue
		case full[id]:
			filled = append(filled, place)
		default:
			well = append(well, place)
		}
		up++
	}
	slices.Sort(down) // sorted, so that groups on the same nodes share one finding
	slices.Sort(filled)
	slices.Sort(well)
	var steps []string
	if len(down) > 0 {
		steps = append(steps, "start the nodes that do not answer: "+strings.Join(down, ", "))
	}
	if len(filled) > 0 {
		steps = append(steps, "free space on the full disks of "+strings.Join(filled, ", "))
	}
	if len(steps) == 0 {
		return up, "the group's nodes all answer: " + strings.Join(well, ", ") + "; see what happened before: skerry events -since 1h"
	}
	return up, strings.Join(steps, "; ")
}

// whereIs returns a node's address for use in a message. A node has no known address once another node has taken its address over.
func whereIs(node *clusterv1.Node) string {
	return cmp.Or(node.GetApiAddress(), "an unknown address")
}
