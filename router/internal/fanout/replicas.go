package fanout

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/rangemap"
	"github.com/skerrydb/skerry/router/internal/tasks"
)

const (
	// restTime is how long a replica that failed is left alone, as long as others
	// are there. Then the next request finds out.
	restTime = time.Second
	// Between two looks at a node that did not answer, and how long one may take.
	suspectPace = time.Second
	// Knowledge of leaders is looked up again after that time, and while there is
	// none.
	leaderAge   = 10 * time.Second
	leaderRetry = 250 * time.Millisecond
	// Nobody waits for the look-up; this bounds it.
	leaderTimeout = 2 * time.Second
)

// replicas knows how healthy the replicas of groups are, and chooses whom to ask. Any
// replica serves any call: of two that are picked at random the one with fewer calls under
// way is asked, so that a slow node gets less and no node all. Writes go to the leader, as
// far as some node said lately who that is: replicas forward them, but those that come to
// it directly save a hop and share more entries. Polls need it. Reads stay in the router's zone,
// if it has one: see near.
type replicas struct {
	source     *rangemap.Source
	nodes      nodeclient.Nodes
	background *tasks.Group
	log        *zap.Logger
	suspects   prometheus.Gauge
	zone       string

	mu      sync.Mutex
	hosts   map[string]*host // by node id
	leaders map[uint64]leader
	// Until when a replica is left alone.
	rests map[rested]time.Time
	turns int64
	// Of groups, and whether a replica was behind when it was asked last.
	fronts map[uint64]front
	behind map[rested]bool
}

// host is what is known of a node, whatever its groups.
type host struct {
	calls atomic.Int64 // under way
	// It did not answer, and was not heard of since.
	suspect bool
	// It is being asked for its replicas, and when it was last.
	asked   bool
	askedAt time.Time
}

// rested is a node's replica of a group.
type rested struct {
	group uint64
	node  string
}

type leader struct {
	node  string // empty if unknown
	term  uint64 // of the last one that was looked up
	asked time.Time
}

func newReplicas(source *rangemap.Source, nodes nodeclient.Nodes, background *tasks.Group, zone string, log *zap.Logger) *replicas {
	return &replicas{
		source: source, nodes: nodes, background: background, zone: zone, log: log,
		suspects: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_router_suspect_nodes",
			Help: "Nodes that are left alone because they do not answer. Above 0 while all nodes live: look at the router's network.",
		}),
		hosts: map[string]*host{}, leaders: map[uint64]leader{}, rests: map[rested]time.Time{}, fronts: map[uint64]front{}, behind: map[rested]bool{},
	}
}

// askable returns the replicas that are asked: voters. A learner may be far behind
// and holds reads up until it has caught up, one that leaves may be gone already.
func askable(group *clusterv1.Group) []*clusterv1.Replica {
	if voters := group.Voters(); len(voters) > 0 {
		return voters
	}
	return group.GetReplicas()
}

// choose returns the node to ask: the one to ask again if it has a replica, the leader if
// that is known and the call needs it, else one that was not tried; ok is false if the group
// has no replica.
func (r *replicas) choose(m *clusterv1.Map, group *clusterv1.Group, call Call, a attempt) (node string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a.again != "" {
		if slices.ContainsFunc(askable(group), func(replica *clusterv1.Replica) bool { return replica.GetNodeId() == a.again }) {
			return a.again, true
		}
	} else if call.toLeader() {
		if leading := r.leader(m, group); leading != "" && !slices.Contains(a.tried, leading) {
			return leading, true
		}
	} else if call.hedged() {
		if near := r.near(m, group, a.tried); near != "" {
			return near, true
		}
	}
	return r.pick(group, a.tried)
}

// another returns a healthy replica to ask beside the first, or none.
func (r *replicas) another(group *clusterv1.Group, first string, tried []string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	node, ok := r.pick(group, append(slices.Clone(tried), first))
	if !ok || node == first || !r.awake(group.GetGroupId(), node) {
		return ""
	}
	return node
}

// underWay counts the calls to a node.
func (r *replicas) underWay(node string) *atomic.Int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &r.host(node).calls
}

// suspected tells whether a node did not answer, and was not heard of since.
func (r *replicas) suspected(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.host(node).suspect
}

// answered learns from an answer that only a leader can give.
func (r *replicas) answered(call Call, group uint64, node string) {
	if call.leaderOnly() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.leads(group, node)
	}
}

// failed learns from a failure: the replica is left alone for a while, and so is
// the whole node if it does not answer anything. A leader that failed is asked for again
// at once.
func (r *replicas) failed(m *clusterv1.Map, call Call, group uint64, node string, err error) {
	if node == "" {
		return
	}
	detail := RouteError(nodeclient.AsStatus(err))
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.leaders[group]; known.node == node {
		r.leaders[group] = leader{term: known.term}
	}
	if hint := detail.GetLeaderNodeId(); hint != "" && hint != node {
		for _, member := range m.Group(group).GetReplicas() {
			if member.GetNodeId() == hint {
				r.leads(group, hint)
			}
		}
		if call.toLeader() {
			return // a follower in good health
		}
	}
	r.rest(group, node)
	if detail == nil {
		r.suspect(m, node)
	}
}

// overtaken is told of a replica that was slower by far than another one.
func (r *replicas) overtaken(m *clusterv1.Map, group uint64, node string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rest(group, node)
	r.suspect(m, node)
}

// The methods below require the lock.

func (r *replicas) host(node string) *host {
	h := r.hosts[node]
	if h == nil {
		h = new(host)
		r.hosts[node] = h
	}
	return h
}

// awake tells whether nothing is known against a replica.
func (r *replicas) awake(group uint64, node string) bool {
	return !r.host(node).suspect && !r.rests[rested{group, node}].After(time.Now())
}

// rest leaves a replica alone for a while.
func (r *replicas) rest(group uint64, node string) {
	r.turns++ // tells apart what came at the same time
	r.rests[rested{group, node}] = time.Now().Add(restTime + time.Duration(r.turns))
}

// pick returns a node that was not tried, is not suspect and does not rest.
func (r *replicas) pick(group *clusterv1.Group, tried []string) (node string, ok bool) {
	members := askable(group)
	if len(members) == 0 {
		return "", false
	}
	var room [2][8]string
	fresh := room[0][:0]
	for _, replica := range members {
		if node := replica.GetNodeId(); !slices.Contains(tried, node) {
			fresh = append(fresh, node)
		}
	}
	if len(fresh) == 0 {
		// Whoever tried all of them begins again.
		return members[rand.IntN(len(members))].GetNodeId(), true
	}
	id := group.GetGroupId()
	awake := room[1][:0]
	for _, node := range fresh {
		if r.awake(id, node) {
			awake = append(awake, node)
		}
	}
	if len(awake) == 0 {
		// All rest: one that lives, and of these the one that has rested longest.
		return slices.MinFunc(fresh, func(a, b string) int {
			if sa, sb := r.host(a).suspect, r.host(b).suspect; sa != sb {
				if sa {
					return 1
				}
				return -1
			}
			return r.rests[rested{id, a}].Compare(r.rests[rested{id, b}])
		}), true
	}
	a, b := awake[rand.IntN(len(awake))], awake[rand.IntN(len(awake))]
	if r.host(b).calls.Load() < r.host(a).calls.Load() {
		return b, true
	}
	return a, true
}

// leader returns the node that leads a group, empty if unknown. If it is unknown, does not
// answer, or is long known, two replicas are asked for the next time.
func (r *replicas) leader(m *clusterv1.Map, group *clusterv1.Group) string {
	id := group.GetGroupId()
	if len(group.GetReplicas()) < 2 {
		return ""
	}
	known, age := r.leaders[id], leaderAge
	node := known.node
	// A node whose replica has left answers NOT_OWNER, which is no failure that would make the router forget it.
	member := slices.ContainsFunc(group.GetReplicas(), func(replica *clusterv1.Replica) bool { return replica.GetNodeId() == node })
	if !member || !r.awake(id, node) {
		node = ""
	}
	if node == "" {
		age = leaderRetry
	}
	if now := time.Now(); now.Sub(known.asked) > age {
		known.asked = now
		r.leaders[id] = known
		one, _ := r.pick(group, nil)
		other, _ := r.pick(group, []string{one})
		r.learn(m, one)
		r.learn(m, other)
	}
	return node
}

// learn has a node asked for its replicas, unless it is being asked.
func (r *replicas) learn(m *clusterv1.Map, node string) {
	if h := r.host(node); !h.asked {
		h.askedAt, h.asked = time.Now(), r.background.Start(func(ctx context.Context) { r.learnLeaders(ctx, m, node) })
	}
}

// leads is told of a leader, by itself or by another replica.
func (r *replicas) leads(group uint64, node string) {
	r.leaders[group] = leader{node, r.leaders[group].term, time.Now()}
}

// suspect leaves a node alone that did not answer a call, for all groups, until
// it says that it lives. One that lives is asked again within milliseconds: then
// it was its group that hangs. So a node that stopped costs each request in
// flight one attempt, and later ones nothing, however many groups it has.
func (r *replicas) suspect(m *clusterv1.Map, node string) {
	h := r.host(node)
	if h.suspect {
		return
	}
	h.suspect = r.background.Start(func(ctx context.Context) {
		r.suspects.Inc()
		uncount := sync.OnceFunc(r.suspects.Dec)
		defer uncount()
		defer func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			h.suspect = false
		}()
		for r.dead(ctx, m, node) && backoff.Wait(ctx, backoff.Pace{First: suspectPace, Last: suspectPace}.Nth(1)) == nil {
			// Its address may have changed, or it is gone.
			if m = r.source.Map(); m.Node(node) == nil || m.Node(node).GetState() == clusterv1.NodeState_NODE_STATE_REMOVED {
				return
			}
			if m.Node(node).Gone() {
				uncount() // it may have replicas still, but nobody expects an answer
			}
		}
	})
}

// The methods below ask nodes, without the lock.

// dead asks a node for a sign of life.
func (r *replicas) dead(ctx context.Context, m *clusterv1.Map, node string) bool {
	err := r.ask(ctx, m, node, suspectPace, panicText, "Hello", func(ctx context.Context, client nodev1.NodeServiceClient) error {
		_, err := client.Hello(ctx, &nodev1.HelloRequest{})
		return err
	})
	switch nodeclient.AsStatus(err).Code() {
	case codes.OK, codes.Unimplemented:
		r.log.Info("a node that did not answer a call lives", zap.String("node", node))
		return false
	}
	return true
}

// learnLeaders asks one node about all groups that it has. Of two leaders the one with
// the higher term is believed.
func (r *replicas) learnLeaders(ctx context.Context, m *clusterv1.Map, node string) {
	var answer *nodev1.GroupStatusResponse
	// Who does not answer says nothing.
	_ = r.ask(ctx, m, node, leaderTimeout, "panic while asking for leaders", "GroupStatus", func(ctx context.Context, client nodev1.NodeServiceClient) (err error) {
		answer, err = client.GroupStatus(ctx, &nodev1.GroupStatusRequest{})
		return err
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.host(node).asked = false
	now := time.Now()
	for _, replica := range answer.GetReplicas() {
		id := replica.GetGroupId()
		r.applied(node, replica, r.host(node).askedAt, now)
		for _, member := range m.Group(id).GetReplicas() {
			if member.GetReplicaId() == replica.GetLeaderReplicaId() && replica.GetTerm() >= r.leaders[id].term {
				r.leaders[id] = leader{member.GetNodeId(), replica.GetTerm(), now}
			}
		}
	}
}

func (r *replicas) ask(ctx context.Context, m *clusterv1.Map, node string, timeout time.Duration, panicText, name string,
	call func(context.Context, nodev1.NodeServiceClient) error,
) (err error) {
	defer r.background.Recover(panicText, name, &err)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client, err := nodeclient.ByID(r.nodes, m, node)
	if err != nil {
		return err
	}
	return call(ctx, client)
}
