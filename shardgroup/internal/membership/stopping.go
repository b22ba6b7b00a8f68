package membership

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// leaderlessBeats is how many heartbeat intervals a stopping node waits for a response from the directory's leader. After that, either
// a majority is down or the node is cut off, so waiting longer would not help.
const leaderlessBeats = 15

// AwaitStop returns nil once the node can stop without costing any group its quorum. The node keeps serving meanwhile. If the context
// ends first, the error says what the node was waiting for.
func (m *Member) AwaitStop(ctx context.Context) error {
	if m.cluster.ClusterID() == "" || len(m.host.Replicas()) == 0 {
		return nil
	}
	m.wantsToStop.Store(true)
	loops.Wake(m.beat)
	obstacle, logged := "the directory group's leader has not answered", time.Time{}
	for {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", obstacle, ctx.Err())
		case <-time.After(leaderlessBeats * m.options.HeartbeatInterval):
			return nil
		case obstacle = <-m.stopObstacles:
		}
		if obstacle == "" {
			return nil
		}
		if time.Since(logged) >= waitingLog {
			logged = time.Now()
			m.log.Warn("the node was told to stop, but keeps serving until stopping is safe; "+
				"to stop it regardless, send a second signal, or run in its pod: skerry kubernetes stop", zap.String("reason", obstacle))
		}
	}
}

// answeredStop handles the response of the directory's leader to this node's request for permission to stop.
func (c *common) answeredStop(obstacle string) {
	if obstacle == "" {
		// The leader now counts this node as stopping, and the next report must not contradict that.
		c.stopping.Store(true)
	}
	select {
	case c.stopObstacles <- obstacle:
	default: // the next heartbeat brings another response
	}
}
