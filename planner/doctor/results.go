package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file decides who is affected. It takes that from counted calls, or from the router's probes if there are none,
// and never from the layout alone (invariant claims-are-measured).

// results sums up the recent calls of the router that was asked, and of the routers in the nodes.
type results struct {
	adds, queries, polls tally
	window               time.Duration
}

type tally struct{ calls, failed uint64 }

func (t *tally) add(c *nodev1.CallCount) {
	t.calls += c.GetCalls()
	t.failed += c.GetFailed()
}

func (s Survey) results() (r results) {
	for _, router := range s.callFailures() {
		r.adds.add(router.GetAdds())
		r.queries.add(router.GetQueries())
		r.polls.add(router.GetPolls())
		r.window = max(r.window, time.Duration(router.GetWindow()))
	}
	return r
}

// describe returns the counts, and the kinds of call that have failed.
func (r results) describe() (counts, failing string) {
	var parts, kinds []string
	for i, t := range []tally{r.adds, r.queries, r.polls} {
		kind := []string{"writes", "queries", "polls of workers"}[i]
		if t.calls > 0 {
			parts = append(parts, fmt.Sprintf("%d of %d %s", t.failed, t.calls, kind))
		}
		if t.failed > 0 {
			kinds = append(kinds, kind)
		}
	}
	if len(parts) == 0 {
		return "no call was counted", ""
	}
	return strings.Join(parts, ", ") + " failed in the last " + span(r.window+time.Second-1), strings.Join(kinds, " and ")
}

// Silent reports whether a node has failed to respond to the router.
func (s Survey) Silent(id string) bool {
	return slices.ContainsFunc(s.Status.GetNodes(), func(n *adminv1.NodeStatus) bool {
		return n.GetNodeId() == id && n.GetError() != ""
	})
}

// withoutQuorum returns the groups that have not passed the probe, and of whose voters no majority responds. Their
// replicas still name a leader until an election timeout has passed, so what they report is no evidence.
func (s Survey) withoutQuorum() (groups []uint64) {
	for _, group := range s.Status.GetMap().GetGroups() {
		missing := countFunc(group.Voters(), func(r *clusterv1.Replica) bool { return s.Silent(r.GetNodeId()) })
		lacksMajority := missing > 0 && 2*missing >= len(group.Voters())
		if lacksMajority && !slices.Contains(s.Status.GetServingGroups(), group.GetGroupId()) {
			groups = append(groups, group.GetGroupId())
		}
	}
	// The directory is not probed, and its voters may only be hidden from the router. So a data group must have failed.
	if !s.Status.GetProbed() || impact(s.Status.GetMap(), groups...) == "" {
		return nil
	}
	return groups
}

// unavailable returns the groups without a quorum, and those that no responding node leads and that did not respond
// to the router either.
func (s Survey) unavailable() (lost []uint64) {
	withoutQuorum := s.withoutQuorum()
	led := map[uint64]bool{}
	for _, node := range s.Status.GetNodes() {
		for _, r := range node.GetReplicas() {
			led[r.GetGroupId()] = led[r.GetGroupId()] || r.GetLeaderReplicaId() != 0 && r.GetLeaderReplicaId() == r.GetReplicaId()
		}
	}
	for _, group := range s.Status.GetMap().GetGroups() {
		if id := group.GetGroupId(); !led[id] && !s.responds(id) || slices.Contains(withoutQuorum, id) {
			lost = append(lost, id)
		}
	}
	return lost
}

func (s Survey) responds(group uint64) bool {
	if group == clusterv1.DirectoryGroup {
		return s.State.GetLeaderNodeId() != ""
	}
	return slices.Contains(s.Status.GetServingGroups(), group)
}

// addOutage says who is affected while groups that own ranges do not respond.
func (s Survey) addOutage(v *Verdict, lost []uint64) {
	m, counted := s.Status.GetMap(), s.results()
	streams, tenants := shares(m, lost)
	needAdds := streams > 0
	needQueries := tenants > 0 || !m.GetCluster().GetSettings().GetPartialQueries()
	counts, failing := counted.describe()
	owners := nodev1.GroupNames(slices.DeleteFunc(slices.Clone(lost), func(id uint64) bool { return impact(m, id) == "" }))
	v.Level, v.Outage, v.Effect = Critical, true, impact(m, lost...)
	v.Measured = counts + "; the probe of " + owners + " failed"
	v.AddsFail = counted.adds.failed > 0 || needAdds && counted.adds.calls == 0
	v.QueriesFail = counted.queries.failed > 0 || needQueries && counted.queries.calls == 0
	if !strings.Contains(v.Remedy, "partial-queries") {
		v.Remedy += offerPartial(m, lost...)
	}
	if streams == 0 {
		v.Tenants = s.tenantsOf(lost)
	}
	switch {
	case needAdds && !v.AddsFail, needQueries && !v.QueriesFail: // The counted calls did not need these groups, or still wait.
		v.AddsFail, v.QueriesFail = counted.adds.failed > 0, counted.queries.failed > 0
		v.Effect = fmt.Sprintf("%s; while there is no response from %s, %s", failingText(failing), owners, v.Effect)
	case !needAdds && v.AddsFail, !needQueries && v.QueriesFail:
		v.Effect += "; besides, " + failingText(failing)
	case streams > 0:
	case slices.ContainsFunc(s.Findings(), func(f *nodev1.Finding) bool { return f.GetCode() == findingcode.OutboxFull }):
		v.Effect += "; writes still work, but compaction has stopped for all tenants of the streams with a full outbox"
	default:
		v.Effect += "; other tenants and all writes are not affected"
	}
}

func failingText(kinds string) string {
	if kinds == "" {
		return "no counted call has failed yet"
	}
	return "some " + kinds + " fail"
}

// addFailures says which calls or probes have failed while all groups that own ranges have a leader.
func (s Survey) addFailures(v *Verdict) {
	counted := s.results()
	counts, failing := counted.describe()
	var silent []uint64
	for _, group := range s.Status.GetMap().GetGroups() {
		if id := group.GetGroupId(); !s.responds(id) && impact(s.Status.GetMap(), id) != "" {
			silent = append(silent, id)
		}
	}
	effect := failingText(failing)
	switch {
	case failing != "":
	case len(silent) > 0:
		effect = "the probe of " + nodev1.GroupNames(silent) + " has failed, so calls may fail"
	default:
		return
	}
	v.Measured = counts
	v.AddsFail, v.QueriesFail = counted.adds.failed > 0, counted.queries.failed > 0
	switch failures := s.outcomes().where(isFailure); {
	case v.Code == findingcode.CallsFailing && v.Level == Critical: // The finding says that all fail.
	case v.Code == "" && v.Unexplained && len(silent) == 0: // All groups respond again.
		v.Effect = "some " + failing + " have failed in the last seconds"
	case v.Code == findingcode.CallsFailing && len(failures) > 0:
		v.Effect = effect + ": " + v.Effect
	case v.Code == "", v.Code == findingcode.CallsFailing, nodesCause(v.Code):
		v.Effect = effect
	default:
		v.Effect = effect + "; " + v.Effect
	}
}
