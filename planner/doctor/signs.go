package doctor

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file keeps a node that cannot be reached apart from one that is down. Raft has its own port, so the replicas that
// can be reached may show that the others run (invariant no-recovery-for-a-group-that-commits).

// signs holds the nodes that are known to run, and the groups that are known to have a leader, and so a quorum.
type signs struct {
	running map[string]bool
	led     map[uint64]bool
}

// signsOf ignores the replicas of the given groups.
func signsOf(m *clusterv1.RangeMap, nodes []*adminv1.NodeStatus, ignored ...uint64) signs {
	found, voters := signs{map[string]bool{}, map[uint64]bool{}}, map[uint64]string{}
	for _, group := range m.GetGroups() {
		for _, voter := range group.Voters() {
			voters[voter.GetReplicaId()] = voter.GetNodeId()
		}
	}
	for _, node := range nodes {
		for _, r := range node.GetReplicas() {
			// A voter forgets a silent leader within an election timeout, but a learner never does.
			namesLeader := voters[r.GetReplicaId()] != "" && r.GetLeaderReplicaId() != 0
			if !namesLeader || slices.Contains(ignored, r.GetGroupId()) {
				continue
			}
			found.led[r.GetGroupId()] = true
			for _, id := range append([]uint64{r.GetLeaderReplicaId()}, r.GetRespondingVoters()...) {
				found.running[voters[id]] = true
			}
		}
	}
	return found
}

func (s Survey) signs() signs {
	found := signsOf(s.Status.GetMap(), s.Status.GetNodes(), s.withoutQuorum()...)
	for _, live := range s.State.GetNodes() {
		if live.GetAlive() && live.GetReport().GetStopping() { // Its followers still name it for a moment after it has ended.
			delete(found.running, live.GetNodeId())
		}
	}
	return found
}

func (d *diagnosis) gatherSigns() {
	var nodes []*adminv1.NodeStatus
	for _, n := range d.live() {
		nodes = append(nodes, &adminv1.NodeStatus{Replicas: n.Report.GetReplicas()})
	}
	d.signs = signsOf(d.picture.Map, nodes)
}

const openNodePort = "open -node.address between all nodes and routers; also check -node.advertise-address, DNS and certificates"

func unreachableFinding(node, how string) *nodev1.Finding {
	return &nodev1.Finding{
		Severity: warning, Code: findingcode.NodeUnreachable, Subject: "node " + node, Command: openNodePort,
		Cause:       "the node runs and takes part in Raft, but " + how,
		Consequence: "its groups keep their quorum, but requests that need this node may fail, and so may compaction",
	}
}

var (
	groupID = regexp.MustCompile(`\b\d+\b`)
	// recoveryAdvice matches the offer of a recovery, and the data groups that it lists.
	recoveryAdvice = regexp.MustCompile(`; if [^;]* lost for good: skerry recover([ \d]*)[^;]*`)
)

func groupsIn(text string) (ids []uint64) {
	for _, digits := range groupID.FindAllString(text, -1) {
		id, _ := strconv.ParseUint(digits, 10, 64) // No group has a number that is too large.
		ids = append(ids, id)
	}
	return ids
}

// recoveryOffer returns the first offer of a recovery among the findings, or "".
func recoveryOffer(findings []*nodev1.Finding) (offer string) {
	for _, f := range findings {
		offer = cmp.Or(offer, recoveryAdvice.FindString(f.GetCommand()))
	}
	return offer
}

// catchUpTime is how long after its start a node may explain missing leaders and failed calls.
const catchUpTime = time.Minute

// catchingUp reports whether all nodes respond. If so, it also describes those that have just started, if any.
func (s Survey) catchingUp() (nodes string, allRespond bool) {
	for _, node := range s.Status.GetNodes() {
		removed := func(n *clusterv1.Node) bool {
			return n.GetNodeId() == node.GetNodeId() && n.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED
		}
		if node.GetError() != "" && !slices.ContainsFunc(s.Status.GetMap().GetNodes(), removed) {
			return "", false
		}
	}
	n := countFunc(s.Activity.GetNodes(), func(node *adminv1.NodeActivity) bool {
		return node.GetActivity().GetUptime() > 0 && time.Duration(node.GetActivity().GetUptime()) < catchUpTime
	})
	if n > 0 {
		nodes = count(n, "node") + []string{" have just started, and are", " has just started, and is"}[one(n == 1)] + " catching up"
	}
	return nodes, len(s.Status.GetNodes()) > 0
}

// startAdvice matches the advice to start nodes.
var startAdvice = regexp.MustCompile(`^(skerry nodes: )?start the (missing nodes|node again|nodes that)[^;]*`)

// checkStarts corrects the advice to start nodes, if all nodes respond. Reports and counts of calls outlast an outage
// (invariant advice-is-observed).
func (d *review) checkStarts() {
	const checkPorts = "check that -node.address and -raft.address are open between all nodes"
	started, allRespond := d.catchingUp()
	for _, f := range d.findings {
		advised := startAdvice.MatchString(f.GetCommand())
		if started != "" && (advised || f.GetSeverity() == critical && nodesCause(f.GetCode())) {
			f.Command = "nothing yet: " + started + "; if this lasts for a minute, " + checkPorts
		} else if allRespond && advised {
			f.Command = startAdvice.ReplaceAllString(f.GetCommand(), "all nodes respond, so "+checkPorts)
		}
	}
}

// checkOutages corrects the findings that infer an outage from missing reports, if the router has seen the groups work,
// and those that infer a quorum from outdated ones.
func (d *review) checkOutages() {
	failed := func(f *nodev1.Finding) bool {
		return slices.ContainsFunc(groupsIn(f.GetSubject()), func(id uint64) bool { return !d.responds(id) })
	}
	// Only a group with a leader passes the probe, so the reports are from an election that is over.
	d.findings = slices.DeleteFunc(d.findings, func(f *nodev1.Finding) bool { return f.GetCode() == findingcode.NoLeader && !failed(f) })
	// A router without the directory believes any replica that names a leader, because it makes no probe.
	if lost := d.withoutQuorum(); lost != nil && len(lost) == len(d.Status.GetMap().GetGroups()) {
		assumesQuorum := func(f *nodev1.Finding) bool { return strings.HasSuffix(f.GetCommand(), openNodePort) }
		d.findings = slices.DeleteFunc(d.findings, assumesQuorum)
	}
	for i, f := range d.findings {
		// This is a copy, because the survey must stay as it is.
		f = &nodev1.Finding{Severity: f.Severity, Code: f.Code, Subject: f.Subject, Cause: f.Cause, Consequence: f.Consequence, Command: f.Command}
		d.findings[i] = f
		if advice := recoveryAdvice.FindStringSubmatch(f.GetCommand()); advice != nil {
			if !failed(f) || slices.ContainsFunc(groupsIn(advice[1]), d.responds) {
				f.Command = recoveryAdvice.ReplaceAllString(f.GetCommand(), "")
			}
		}
		if f.GetCode() == findingcode.NoQuorum && !failed(f) {
			f.Severity = warning
			f.Consequence = "none so far: a probe through this router has succeeded"
		}
	}
}
