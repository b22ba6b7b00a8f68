package fanout

import (
	"math/rand/v2"
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// While a router with a zone reads, it asks progressNodes nodes in each progressAge how far their replicas are. In a
	// larger cluster each node is asked less often, or these calls would grow with the square of the nodes.
	progressAge   = time.Second
	progressNodes = 3
	// A replica is behind if it has not applied what another one had that long before.
	behindAfter = progressAge / 2
	// A node with so many more calls under way than one in another zone has enough to do.
	spillCalls = 16
)

// front is how far a group's log was applied, by any replica.
type front struct {
	// Long enough ago that all should have it.
	due uint64
	// What is due next, and when that was the newest.
	next   uint64
	at     time.Time
	newest uint64
}

// applied learns how far a replica was, of which a node was asked at some time. It requires the lock.
func (r *replicas) applied(node string, replica *nodev1.GroupReplica, asked, answered time.Time) {
	id := replica.GetGroupId()
	f := r.fronts[id]
	if f.newest = max(f.newest, replica.GetAppliedIndex()); asked.Sub(f.at) >= behindAfter {
		f.due, f.next, f.at = f.next, f.newest, answered
	}
	r.fronts[id] = f
	r.behind[rested{id, node}] = replica.GetAppliedIndex() < f.due || replica.GetLeaderReplicaId() == 0
}

// near returns the replica to read from in the router's zone. If there is none that is healthy, has caught up and has
// time, it returns the least busy one elsewhere, or none. It requires the lock.
func (r *replicas) near(m *clusterv1.Map, group *clusterv1.Group, tried []string) string {
	members, now := askable(group), time.Now()
	own := func(replica *clusterv1.Replica) bool { return m.Node(replica.GetNodeId()).GetZone() == r.zone }
	if r.zone == "" || len(members) < 2 || !slices.ContainsFunc(members, own) {
		return ""
	}
	age := min(progressAge*time.Duration(max(1, len(m.Proto().GetNodes())/progressNodes)), leaderAge)
	best, least, first := "", int64(0), rand.IntN(len(members))
	for i := range members {
		replica := members[(first+i)%len(members)]
		node := replica.GetNodeId()
		h := r.host(node)
		behind := r.behind[rested{group.GetGroupId(), node}]
		// A replica in the router's own zone is to be used again as soon as it has caught up.
		if since := now.Sub(h.askedAt); since >= age || behind && own(replica) && since >= progressAge {
			r.learn(m, node)
		}
		calls := h.calls.Load()
		if !own(replica) {
			calls += spillCalls
		}
		if !slices.Contains(tried, node) && r.awake(group.GetGroupId(), node) && !behind && (best == "" || calls < least) {
			best, least = node, calls
		}
	}
	return best
}

// Received counts the bytes of an answer with data, for the zone that it came from, and returns them.
func (p Part) Received(bytes int) int {
	if p.received != nil {
		p.received.Add(float64(bytes))
	}
	return bytes
}
