package membership

import (
	"errors"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// remember loads the node's last known state of its cluster from disk.
func (m *Member) remember() error {
	own, err := m.host.DirectoryMap()
	if err == nil {
		err = m.cluster.Remember(own)
	}
	if known := m.cluster.Map(); err == nil && known != nil {
		m.compareSettings(known.Proto())
	}
	return err
}

// startRaft starts Raft and the node's known replicas. It is called once, when the node has a cluster.
func (m *Member) startRaft() error {
	if err := m.host.Open(m.cluster.ClusterID()); err != nil {
		return err
	}
	if known := m.cluster.Map(); known != nil {
		if err := m.startKnown(known); err != nil {
			return err
		}
	}
	m.background.Go(func() { m.followMap(m.life) })
	m.background.Go(func() { m.reconciler.reconcile(m.life) })
	m.background.Go(func() { m.watchStoppedGroups(m.life) })
	m.background.Go(func() { m.reporter.sendHeartbeats(m.life) })
	return nil
}

// startKnown starts the replicas that the map places on this node. An unexpected error fails the node's start, because it means that
// the data directory is damaged.
func (m *Member) startKnown(known *clusterv1.Map) error {
	for _, record := range known.Proto().GetGroups() {
		if record.ReplicaOn(m.cluster.ID()) == nil {
			continue
		}
		_, err := m.host.Place(record)
		switch {
		case errors.Is(err, raft.ErrSuspended): // the reconciler starts the replica later
		case errors.Is(err, raft.ErrStopped): // the node runs without this replica
		case errors.Is(err, raft.ErrReplaced):
			m.log.Info("the replica on disk is not the replica that the range map lists; removing the old replica before starting the new one",
				zap.Uint64("group", record.GetGroupId()))
		case errors.Is(err, raft.ErrRemoved):
			m.log.Info("the node's range map is outdated: it lists a replica that has left its group", zap.Uint64("group", record.GetGroupId()))
		case errors.Is(err, fault.ErrNotReady):
			m.log.Warn("a replica did not start in time, will try again", zap.Uint64("group", record.GetGroupId()), zap.Error(err))
		case err != nil:
			return err
		}
	}
	return nil
}

// compareSettings logs the configured settings that differ from those of the existing cluster. The cluster's settings stay in effect.
func (m *Member) compareSettings(known *clusterv1.RangeMap) {
	if groups := len(known.GetGroups()) - 1; m.options.Found && groups != m.options.Groups {
		m.log.Info("ignoring the configured number of groups, because the cluster already exists", zap.Int("groups", groups), zap.Int("asked_for", m.options.Groups))
	}
}
