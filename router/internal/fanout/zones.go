package fanout

import (
	"math/rand/v2"
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// A router that has a zone polls nodes for their applied log indexes while it serves reads. It polls about progressNodes nodes in
	// each interval of length progressAge, so in a larger cluster each node is polled less often. Without this limit, the total number
	// of these calls would grow with the square of the cluster size.
	progressAge   = time.Second
	progressNodes = 3
	// A replica counts as lagging if it has not applied an entry that another replica applied at least behindAfter ago.
	behindAfter = progressAge / 2
	// A read goes to another zone if the node in the router's zone is much busier than a node there. spillCalls is the required
	// difference in the number of calls in flight.
	spillCalls = 16
	// spillAfter is how long that many calls must have been in flight. The burst of a page is over sooner, and mostly
	// waits for the network. More than burstCalls do not count as a burst.
	spillAfter = 250 * time.Millisecond
	burstCalls = 256
)

// front tracks the highest log index that any replica of a group has applied.
type front struct {
	// due is a log index that every replica should have applied by now, because some replica applied it long enough ago.
	due uint64
	// next is the value that newest had at the time at. Once that sample is behindAfter old, it becomes the new value of due.
	next   uint64
	at     time.Time
	newest uint64
}

// applied records a replica's applied index from a status call, and decides whether the replica lags. The caller holds the lock.
func (r *replicas) applied(node string, replica *nodev1.GroupReplica, asked, answered time.Time) {
	id := replica.GetGroupId()
	f := r.fronts[id]
	f.newest = max(f.newest, replica.GetAppliedIndex())
	if asked.Sub(f.at) >= behindAfter {
		f.due, f.next, f.at = f.next, f.newest, answered
	}
	r.fronts[id] = f
	r.behind[replicaKey{id, node}] = replica.GetAppliedIndex() < f.due || replica.GetLeaderReplicaId() == 0
}

// near chooses a replica for a read. It prefers one in the router's zone that is healthy, caught up and not too busy, and otherwise
// takes the least busy one elsewhere. It returns "" if it has no preference. The caller holds the lock.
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
		behind := r.behind[replicaKey{group.GetGroupId(), node}]
		// Poll a lagging replica in the router's zone more often, so that it is used again as soon as it has caught up.
		if since := now.Sub(h.askedAt); since >= age || behind && own(replica) && since >= progressAge {
			r.learn(m, node)
		}
		calls := h.calls.Load()
		if calls < spillCalls {
			h.calmAt = now
		}
		if !own(replica) {
			calls += spillCalls
		} else if now.Sub(h.calmAt) < spillAfter && calls < burstCalls {
			calls = min(calls, spillCalls-1)
		}
		if !slices.Contains(tried, node) && r.isUsable(group.GetGroupId(), node) && !behind && (best == "" || calls < least) {
			best, least = node, calls
		}
	}
	return best
}

// Received counts the size of a response in the metric of received bytes, under the zone of the responding node. It returns the size.
func (p Part) Received(bytes int) int {
	if p.received != nil {
		p.received.Add(float64(bytes))
	}
	return bytes
}
