package membership

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// leaderlessBeats is the number of heartbeat intervals for which a node that wants to stop waits for a directory without
// a leader. After that the majority is away or the node is cut off, and staying would help nobody.
const leaderlessBeats = 15

// AwaitStop returns nil when the node can stop without taking the quorum from a group. The node serves meanwhile. If the
// context ends first, the error says what the node was waiting for.
func (m *Member) AwaitStop(ctx context.Context) error {
	if m.cluster.ClusterID() == "" || len(m.host.Replicas()) == 0 {
		return nil
	}
	m.wantsToStop.Store(true)
	loops.Wake(m.beat)
	obstacle, logged := "the directory's leader has not answered", time.Time{}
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
			m.log.Warn("the node was told to stop, but serves on until that is safe; a second signal ends it at once", zap.String("reason", obstacle))
		}
	}
}

// answeredStop takes the leader's response to a report that wanted to stop.
func (c *common) answeredStop(obstacle string) {
	if obstacle == "" {
		// The next report must not take back what the leader has noted.
		c.stopping.Store(true)
	}
	select {
	case c.stopObstacles <- obstacle:
	default: // the next heartbeat brings another response
	}
}
