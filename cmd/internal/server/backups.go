package server

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/backup"
	"github.com/skerrydb/skerry/cmd/internal/build"
	"github.com/skerrydb/skerry/cmd/internal/output"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
)

// After a failure the next backup is tried that much later, unless the schedule is tighter.
const backupRetry = 5 * time.Minute

// schedule makes the backups that the cluster's settings ask for, while the node leads the directory. When the last one
// was is in the map, so the next leader goes on from there.
type schedule struct {
	node   *shardgroup.Node
	pool   *router.Pool
	places backup.Places
	log    *zap.Logger

	// The last attempt, and the last line about progress.
	tried, told time.Time
	triedPlace  string
}

func (s *schedule) run(ctx context.Context) {
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
		}
		m := s.node.Map()
		if m == nil || s.node.LeaderEpoch(clusterv1.DirectoryGroup) == 0 || !s.due(m.Proto().GetCluster(), time.Now()) {
			continue
		}
		settings := m.Proto().GetCluster().GetSettings()
		if err := s.backUp(ctx, settings); err != nil && ctx.Err() == nil {
			s.log.Error("a backup failed, will try again", zap.Error(err))
			s.record(ctx, &clusterv1.BackupRecord{Error: output.OneLine(err.Error())})
		}
		s.tried, s.triedPlace = time.Now(), settings.GetBackupTo()
	}
}

// due goes by the schedule's own place: a backup by hand to another one does not count.
func (s *schedule) due(cluster *clusterv1.Cluster, now time.Time) bool {
	place, every, last := cluster.GetSettings().GetBackupTo(), cluster.GetSettings().BackupEveryOrDefault(), cluster.GetBackup()
	if place == "" || cluster.GetRestoration().Loading() || place == s.triedPlace && now.Sub(s.tried) < min(every/2, backupRetry) {
		return false
	}
	return last.GetPlace() != place || now.Sub(time.Unix(0, last.GetTakenAt())).Abs() >= every
}

func (s *schedule) backUp(ctx context.Context, settings *clusterv1.Settings) error {
	store, err := s.places.Create(settings.GetBackupTo())
	if err != nil {
		return err
	}
	began := time.Now()
	s.told = began
	b, err := store.Take(ctx, backup.Options{
		Reach: s.reach, Kind: nodev1.Manifest_KIND_SCHEDULED, Version: build.Read().Version, Progress: s.progress,
		Map: func(context.Context) (*clusterv1.RangeMap, error) { return s.node.Map().Proto(), nil },
	})
	if err != nil {
		return err
	}
	blocks, _ := backup.Sum(b.Tables())
	s.log.Info("made a backup", zap.String("backup", b.Name()), zap.Uint64("blocks", blocks), zap.Uint64("new_bytes", b.GetNewBytes()), zap.Duration("took", time.Since(began)))
	s.record(ctx, b.Record())
	if err := b.Prune(ctx, int(settings.BackupKeepOrDefault()), s.progress); err != nil {
		return fmt.Errorf("it is whole, but old ones were not removed: %w", err)
	}
	return nil
}

func (s *schedule) progress(what string, blocks, of uint64) {
	if time.Since(s.told) > 30*time.Second {
		s.told = time.Now()
		s.log.Info("a backup is under way", zap.String("doing", what), zap.Uint64("blocks", blocks), zap.Uint64("of", of))
	}
}

func (s *schedule) reach(id string) (backup.Node, error) {
	if id == s.node.ID() {
		return router.Direct(s.node.Service()), nil
	}
	return s.pool.NamedClient(s.node.Map().Node(id).GetApiAddress(), nodev1.Names{ClusterID: s.node.ClusterID(), NodeID: id}, true)
}

// record fails if another node leads by now. That one makes a backup of its own.
func (s *schedule) record(ctx context.Context, record *clusterv1.BackupRecord) {
	if _, err := s.node.Service().Operate(ctx, backup.Recording(record)); err != nil {
		s.log.Warn("the directory has no record of a backup", zap.Error(err))
	}
}
