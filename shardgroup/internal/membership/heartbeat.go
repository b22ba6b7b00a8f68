package membership

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

const (
	// heartbeatTimeout limits the sending of one report. It is short, because the next report will be more current anyway.
	heartbeatTimeout = time.Second
	// heartbeatRound limits the total time for trying, one after another, the nodes that may lead the directory. It is long enough to
	// get past a few hung nodes, and each round tries the nodes in a different order.
	heartbeatRound = 4 * heartbeatTimeout
	// heartbeatRetry is the initial delay before a report is sent again if no node accepted it. That happens when the directory has no
	// leader, or a very new one. The delay doubles up to the heartbeat interval.
	heartbeatRetry = 20 * time.Millisecond
	// While a group's replicas are being changed, the controller waits for reports before each step. To speed that up, the group's
	// nodes report more often after a change of the map: quickReports times within quickIntervals heartbeat intervals.
	quickReports, quickIntervals = 10, 2
)

// reporter sends the node's reports to the directory's leader.
type reporter struct {
	*common

	mu     sync.Mutex
	leader string // the node that accepted the last report
	behind int    // how many responses in a row named a newer map version than this node has
	// silent maps the nodes that have stopped reporting to the length of their silence, as of the leader's last response, which arrived at silentAt.
	silent   map[string]int64
	silentAt time.Time
}

// silencesLast is how long a node trusts the leader's list of nodes that have stopped reporting. The list expires because those nodes
// may come back.
const silencesLast = time.Minute

// Silences returns, by node id, how long nodes had been silent at the last response from the directory's leader.
func (m *Member) Silences() map[string]time.Duration {
	r := &m.reporter
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.silentAt) > silencesLast {
		return nil
	}
	silences := map[string]time.Duration{}
	for id, nanoseconds := range r.silent {
		silences[id] = time.Duration(nanoseconds)
	}
	return silences
}

// sendHeartbeats sends reports to the directory's leader periodically, and immediately when there is a new leader.
func (r *reporter) sendHeartbeats(ctx context.Context) {
	wait, retry := r.options.HeartbeatInterval, heartbeatRetry
	for loops.PauseUnless(ctx, wait, r.beat) {
		if begin := time.Now(); r.sendHeartbeat(ctx) {
			wait, retry = max(0, r.interval()-time.Since(begin)), heartbeatRetry
		} else {
			wait = min(retry, r.options.HeartbeatInterval)
			retry = min(2*retry, r.options.HeartbeatInterval)
		}
	}
}

// interval returns the time from this report to the next one.
func (r *reporter) interval() time.Duration {
	if r.quick.Load() <= 0 {
		return r.options.HeartbeatInterval
	}
	r.quick.Add(-1)
	return r.options.HeartbeatInterval * quickIntervals / quickReports
}

// reportChanges speeds up the next reports if the map shows that one of the node's groups is changing its replicas.
func (c *common) reportChanges(m *clusterv1.RangeMap) {
	for _, g := range m.GetGroups() {
		changing := g.GetState() == clusterv1.GroupState_GROUP_STATE_CREATING || len(g.Voters()) < len(g.GetReplicas())
		if changing && g.ReplicaOn(c.cluster.Record.GetNodeId()) != nil {
			if c.quick.Swap(quickReports) <= 0 {
				loops.Wake(c.beat)
			}
			return
		}
	}
}

// sendHeartbeat sends one report, and returns whether any node accepted it. It first tries the leader known to the local directory
// replica, then the last known leader, and then the other directory replicas in random order. A leader hint in an error is followed at
// once.
func (r *reporter) sendHeartbeat(ctx context.Context) bool {
	m := r.cluster.Map()
	if m == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, heartbeatRound)
	defer cancel()
	request := &nodev1.HeartbeatRequest{Report: r.options.Node.Report(ctx)}
	request.Report.WantsToStop = r.wantsToStop.Load()
	obstacle := r.readyObstacle.Load()
	request.Starting = obstacle == nil || *obstacle != ""
	r.mu.Lock()
	last := r.leader
	r.mu.Unlock()
	candidates := []string{r.LeaderNode(clusterv1.DirectoryGroup), last}
	replicas := m.Group(clusterv1.DirectoryGroup).GetReplicas()
	for _, i := range rand.Perm(len(replicas)) {
		candidates = append(candidates, replicas[i].GetNodeId())
	}
	var tried []string
	for len(candidates) > 0 && ctx.Err() == nil {
		id := candidates[0]
		candidates = candidates[1:]
		if id == "" || slices.Contains(tried, id) {
			continue
		}
		tried = append(tried, id)
		sent := r.options.Clock.Moment()
		answer, err := r.heartbeatTo(ctx, id, request)
		if err == nil {
			r.options.Clock.Compare(sent, answer.GetClock())
			r.options.Node.ClockCompared()
			r.options.Node.Remembered(answer.GetOwnerMemory())
			if request.GetReport().GetWantsToStop() {
				r.answeredStop(answer.GetStopObstacle())
			}
			r.readyObstacle.Store(new(answer.GetReadyObstacle()))
			r.sick.Store(answer.GetSick())
			r.heard(ctx, id, answer)
			r.options.Node.Reported(true)
			return true
		}
		if r.refused(err) {
			break // the refusal is final, because the directory's leader decides from committed state
		}
		if hint := fault.RouteDetail(err).GetLeaderNodeId(); hint != "" {
			candidates = append([]string{hint}, candidates...)
		}
	}
	r.mu.Lock()
	r.leader = ""
	r.mu.Unlock()
	r.options.Node.Reported(false)
	return false
}

func (r *reporter) heartbeatTo(ctx context.Context, nodeID string, request *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	if nodeID == r.cluster.Record.GetNodeId() {
		return r.options.Directory.Heartbeat(ctx, request)
	}
	client, err := r.cluster.Peer(nodeID)
	if err != nil {
		return nil, err
	}
	return client.Heartbeat(ctx, request)
}

// heard records the response of the directory's leader. If two responses in a row show that the node's map is outdated, it fetches the
// map from the leader. That happens, for example, if the local directory replica was removed while the node was unreachable.
func (r *reporter) heard(ctx context.Context, leader string, response *nodev1.HeartbeatResponse) {
	version := response.GetMapVersion()
	r.mu.Lock()
	r.leader, r.silent, r.silentAt = leader, response.GetSilent(), time.Now()
	if version > r.cluster.Maps.Version() {
		r.behind++
	} else {
		r.behind = 0
	}
	ask := r.behind >= 2 && leader != r.cluster.Record.GetNodeId()
	r.mu.Unlock()
	if !ask {
		return
	}
	client, err := r.cluster.Peer(leader)
	if err != nil {
		return
	}
	answer, err := client.RangeMap(ctx, &nodev1.RangeMapRequest{MinVersion: version, Forwarded: true})
	if err != nil {
		r.log.Debug("cannot read the range map from the directory group's leader", zap.Error(err))
		return
	}
	r.takeMap(answer.GetMap())
}
