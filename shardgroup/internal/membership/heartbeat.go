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
	// heartbeatTimeout bounds one report. It is short: the next one tells more.
	heartbeatTimeout = time.Second
	// heartbeatRound bounds the attempts at all nodes that may lead the directory. It
	// reaches another one if some of them hang; the order changes each time.
	heartbeatRound = 4 * heartbeatTimeout
	// After a report that nobody took, since the directory has no leader, or one that has just
	// begun; doubled each time, up to the interval.
	heartbeatRetry = 20 * time.Millisecond
	// Each step of a change of replicas waits for reports. So after a change of the map, the nodes of a changing group
	// send quickReports reports within quickIntervals heartbeat intervals.
	quickReports, quickIntervals = 10, 2
)

// reporter tells the directory's leader what the node does.
type reporter struct {
	*common

	mu     sync.Mutex
	leader string // node that took the last one
	behind int    // answers in a row that told of a younger map
	// The silent nodes of the last response, and when it came.
	silent   map[string]int64
	silentAt time.Time
}

// silencesLast is how long a node believes what the directory's leader told it of silent nodes. They may return meanwhile.
const silencesLast = time.Minute

// Silences returns how long nodes had been silent when the directory's leader last answered, by node id.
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

// sendHeartbeats reports to the directory's leader, again and again. A new leader hears
// of everybody at once.
func (r *reporter) sendHeartbeats(ctx context.Context) {
	wait, retry := r.options.HeartbeatInterval, heartbeatRetry
	for {
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-timer.C:
		case <-r.beat:
			timer.Stop()
		}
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

// reportChanges makes the next reports quick if the map shows that one of the node's groups is changing its replicas.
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

// sendHeartbeat tries who leads the directory as far as the node's replica of it knows, the
// last leader, where they point, then the others in random order. It reports whether one took it.
func (r *reporter) sendHeartbeat(ctx context.Context) bool {
	m := r.cluster.Map()
	if m == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, heartbeatRound)
	defer cancel()
	request := &nodev1.HeartbeatRequest{Report: r.options.Node.Report(ctx)}
	request.Report.WantsToStop = r.wantsToStop.Load()
	var candidates []string
	r.mu.Lock()
	last := r.leader
	r.mu.Unlock()
	for _, id := range []string{r.LeaderNode(clusterv1.DirectoryGroup), last} {
		if id != "" {
			candidates = append(candidates, id)
		}
	}
	replicas := m.Group(clusterv1.DirectoryGroup).GetReplicas()
	for _, i := range rand.Perm(len(replicas)) {
		candidates = append(candidates, replicas[i].GetNodeId())
	}
	var tried []string
	for len(candidates) > 0 && ctx.Err() == nil {
		id := candidates[0]
		candidates = candidates[1:]
		if slices.Contains(tried, id) {
			continue
		}
		tried = append(tried, id)
		sent := r.options.Clock.Moment()
		answer, err := r.heartbeatTo(ctx, id, request)
		if err == nil {
			r.options.Clock.Compare(sent, answer.GetClock())
			r.options.Node.ClockCompared()
			if request.GetReport().GetWantsToStop() {
				r.answeredStop(answer.GetStopObstacle())
			}
			r.heard(ctx, id, answer)
			r.options.Node.Reported(true)
			return true
		}
		if r.refused(err) {
			break // the directory's leader goes by what is committed
		}
		if hint := leaderHint(err); hint != "" {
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

// heard notes who leads the directory. A node that stays behind its map, say for
// a replica of the directory that was removed while nobody could tell, asks.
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
		r.log.Debug("cannot read the map of the directory's leader", zap.Error(err))
		return
	}
	r.takeMap(answer.GetMap())
}

// leaderHint returns the node that an error points to, empty for none.
func leaderHint(err error) string {
	return fault.RouteDetail(err).GetLeaderNodeId()
}
