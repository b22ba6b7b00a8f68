package placement

import (
	"bytes"
	"maps"
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// ComparisonDue tells whether a group's replicas are to be compared: by the schedule, because somebody asked, or
// because those that differed have gone.
func ComparisonDue(p Picture, g *clusterv1.Group) bool {
	cluster, last := p.Map.GetCluster(), g.GetComparison()
	if !cluster.Supports(clusterv1.FeatureComparisons) || cluster.GetRestoration().Loading() {
		return false
	}
	return last.GetRound() < cluster.GetComparisons() || len(last.GetDifferences()) > 0 && len(g.Differing()) == 0 ||
		time.Duration(int64(p.Now)-max(last.GetAt(), cluster.GetCreatedAt())) >= cluster.GetSettings().CompareEveryOrDefault()
}

// Complete tells whether a group has all the voters that it is to have and no other replica, each alive and caught up.
func (g GroupHealth) Complete() bool {
	return g.Leader != 0 && !g.MembersUnknown && g.Voters >= g.Goal && !slices.ContainsFunc(g.Replicas, func(r ReplicaHealth) bool {
		return r.Role != voterRole || !r.Alive || !r.CaughtUp
	})
}

// Differences compares the digests of replicas, table by table. With a majority that agrees in all tables it returns
// the others; without one, all. A table that cannot be read has an empty digest, and agrees with none.
func Differences(replicas []*clusterv1.Replica, digests []map[string][]byte) (found []*clusterv1.Difference, majority bool) {
	against := digests
	for _, one := range digests {
		agree := 0
		for _, other := range digests {
			agree += yes(len(differing(one, other)) == 0)
		}
		if 2*agree > len(digests) {
			against, majority = []map[string][]byte{one}, true
		}
	}
	for i, replica := range replicas {
		if tables := differing(digests[i], against...); len(tables) > 0 {
			found = append(found, &clusterv1.Difference{ReplicaId: replica.GetReplicaId(), NodeId: replica.GetNodeId(), Tables: tables})
		}
	}
	return found, majority
}

func differing(one map[string][]byte, others ...map[string][]byte) []string {
	tables := map[string]bool{}
	for _, other := range others {
		for _, table := range slices.AppendSeq(slices.Collect(maps.Keys(one)), maps.Keys(other)) {
			if len(one[table]) == 0 || !bytes.Equal(one[table], other[table]) {
				tables[table] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(tables))
}

// Replacement returns the step that has a replica leave which differs from a majority; ordinary plans do the rest.
// There is none while any group is not complete, so replicas are replaced one at a time.
func Replacement(p Picture, c Config) (Action, bool) {
	for _, g := range p.Map.GetGroups() {
		if wrong := g.Differing(); len(wrong) > 0 && g.GetComparison().Repairs() && 2*len(wrong) < len(g.Voters()) {
			return Action{
				Kind: SetRole, Group: g.GetGroupId(), Replica: wrong[0].GetReplicaId(), Node: wrong[0].GetNodeId(), Role: leavingRole,
				Reason: "it differs from the majority: " + clusterv1.DescribeDifferences(wrong[:1]),
			}, !slices.ContainsFunc(Judge(p, c).Groups, func(h GroupHealth) bool { return !h.Complete() })
		}
	}
	return Action{}, false
}
