package compactor

import (
	"time"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
)

// This file serves the routers' events about workers, which go to the directory's leader because a worker has jobs of many groups.

func (c *Compactor) observeWorker(event *nodev1.WorkerEvent) (*nodev1.PollCompactionResponse, error) {
	if !c.leadsDirectory() {
		return nil, groups.NotLeader(c.options.Groups, clusterv1.DirectoryGroup)
	}
	history := c.workers.Observe(event, time.Now())
	restarted := event.GetKind() == nodev1.WorkerEvent_KIND_ARRIVED && len(event.GetJobs()) == 0
	if restarted && history.GetLimit() > 0 {
		c.log.Warn("a compaction-worker keeps crashing, and gets fewer jobs; see: skerry doctor",
			zap.String("host", event.GetHost()), zap.Uint32("crashes", history.Crashes), zap.Uint32("jobs", history.Limit))
	}
	return &nodev1.PollCompactionResponse{Crashes: history}, nil
}

// CrashingWorkers lists some of the workers that keep crashing. Only the directory's leader knows any.
func (c *Compactor) CrashingWorkers() []*nodev1.CrashingWorker {
	if !c.leadsDirectory() {
		return nil
	}
	return c.workers.Crashing(time.Now())
}

func (c *Compactor) leadsDirectory() bool {
	g, err := c.options.Groups.Replica(clusterv1.DirectoryGroup)
	return err == nil && g.Epoch() != 0
}
