package backup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/netfault"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// These two intervals are upper limits. Shorter ones are used if backups are scheduled very frequently.
const (
	// backupRetry is the delay between a failed backup and the next attempt.
	backupRetry = 5 * time.Minute
	// folderInterval is the time between checks of the backup folder.
	folderInterval = 10 * time.Second
)

// folderTimeout bounds the wait for a check of the folder.
const folderTimeout = 20 * time.Second

// Host is the node that runs a Schedule. shardgroup.Node implements it.
type Host interface {
	Map() *clusterv1.Map
	LeaderEpoch(groupID uint64) uint64
	Service() nodev1.NodeServiceServer
}

// Schedule takes backups as the cluster's settings specify, while its node leads the directory. The map records the time of the last
// backup, so a new leader continues the schedule.
type Schedule struct {
	places  Places
	dataDir string
	version string
	log     *zap.Logger

	// Run sets node and reach.
	node  Host
	reach Reach

	// watched and folderError are the time and the error of the last folder check.
	watched     time.Time
	folderError atomic.Pointer[string]
	// If a folder check has timed out but is still running, overdue will receive its result, and overduePlace is the folder that it checks.
	overdue      chan error
	overduePlace string

	// tried is the time of the last backup attempt, and progressLogged the time of the last progress log line.
	tried, progressLogged time.Time
	triedPlace            string
}

// NewSchedule returns the schedule of a node, given the node's data directory and release.
func NewSchedule(places Places, dataDir, version string, log *zap.Logger) *Schedule {
	return &Schedule{places: places, dataDir: dataDir, version: version, log: log}
}

// Run follows the schedule until the context ends. Call it once.
func (s *Schedule) Run(ctx context.Context, node Host, reach Reach) {
	s.node, s.reach = node, reach
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
		}
		m := s.node.Map()
		if m == nil {
			continue
		}
		cluster := m.Proto().GetCluster()
		s.watchFolder(ctx, cluster)
		if s.node.LeaderEpoch(clusterv1.DirectoryGroup) == 0 || !s.due(cluster, time.Now()) {
			continue
		}
		if err := s.backUp(ctx, cluster); err != nil && ctx.Err() == nil {
			s.log.Error("a backup failed, will try again", zap.Error(err))
			s.record(ctx, recording(&clusterv1.BackupRecord{Error: netfault.OneLine(err.Error())}))
		}
		s.tried, s.triedPlace = time.Now(), cluster.GetSettings().GetBackupTo()
	}
}

// watchFolder checks the backup folder. It runs on every node, so that `skerry doctor` reports a node that lacks the volume
// before that node becomes the directory's leader and has to take the backups.
func (s *Schedule) watchFolder(ctx context.Context, cluster *clusterv1.Cluster) {
	if time.Since(s.watched) < min(cluster.GetSettings().BackupEveryOrDefault(), folderInterval) {
		return
	}
	s.watched = time.Now()
	text := ""
	if err := s.checkFolder(ctx, cluster); err != nil && !cluster.MayBeCopy() {
		text = netfault.OneLine(err.Error())
	}
	s.folderError.Store(&text)
}

// checkFolder runs the check in a goroutine that shutdown does not wait for, because a call to a hung network volume cannot be
// interrupted. While a check hangs, no further check of the same folder starts.
func (s *Schedule) checkFolder(ctx context.Context, cluster *clusterv1.Cluster) error {
	place := cluster.GetSettings().GetBackupTo()
	hangs := fmt.Errorf("the directory %s has not responded for %s: check its volume", place, folderTimeout)
	if s.overdue != nil && len(s.overdue) == 0 && s.overduePlace == place {
		return hangs
	}
	result := make(chan error, 1)
	go func() { result <- s.places.checkFolder(ctx, cluster) }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(folderTimeout):
		s.overdue, s.overduePlace = result, place
		return hangs
	}
}

// FolderError returns the result of the last check of the folder, for the node's reports.
func (s *Schedule) FolderError() string {
	if text := s.folderError.Load(); text != nil {
		return *text
	}
	return ""
}

// due reports whether a scheduled backup should start now. Earlier backups count only if they went to the configured destination.
// A restored cluster inherits that destination, but does not write to it while the original cluster may still be in use.
func (s *Schedule) due(cluster *clusterv1.Cluster, now time.Time) bool {
	place, every, last := cluster.GetSettings().GetBackupTo(), cluster.GetSettings().BackupEveryOrDefault(), cluster.GetBackup()
	if place == "" || cluster.GetRestoration().Loading() || cluster.MayBeCopy() {
		return false
	}
	if place == s.triedPlace && now.Sub(s.tried) < min(every/2, backupRetry) {
		return false
	}
	return last.GetPlace() != place || now.Sub(time.Unix(0, last.GetTakenAt())).Abs() >= every
}

func (s *Schedule) backUp(ctx context.Context, cluster *clusterv1.Cluster) error {
	if err := s.checkFolder(ctx, cluster); err != nil {
		return err
	}
	place, keep := cluster.GetSettings().GetBackupTo(), int(cluster.GetSettings().BackupKeepOrDefault())
	store, err := s.places.open(place, false) // Create would refuse some places that earlier releases have stored.
	if err != nil {
		return s.trimIfFull(ctx, cluster, err)
	}
	if cluster.GetBackup().GetPlace() != place && filepath.IsAbs(place) && sameFileSystem(place, s.dataDir) {
		s.log.Warn("backups go to the file system of the data directory, and would be lost with it: is the backup volume mounted?", zap.String("folder", place))
	}
	began := time.Now()
	s.progressLogged = began
	b, err := store.Take(ctx, Options{
		Reach: s.reach, Kind: nodev1.Manifest_KIND_SCHEDULED, Version: s.version, Progress: s.progress,
		Map: func(context.Context) (*clusterv1.RangeMap, error) { return s.node.Map().Proto(), nil },
	})
	if err != nil {
		return s.trimIfFull(ctx, cluster, err)
	}
	blocks, _ := Sum(b.Tables())
	s.log.Info("made a backup", events.Data.Field(events.Routine, nil),
		zap.String("backup", b.Name()), zap.Uint64("blocks", blocks), zap.Uint64("new_bytes", b.GetNewBytes()), zap.Duration("took", time.Since(began)))
	// Recording the backup in the directory clears the last backup error. So prune first and record afterwards: if pruning fails
	// again, the alert for that error keeps firing.
	err = b.prune(ctx, keep, s.progress)
	s.record(ctx, b.Recording())
	if err != nil {
		return fmt.Errorf("the backup is complete, but old backups could not be removed: %w", err)
	}
	return nil
}

// trimIfFull checks whether the given error means that the destination is full. If so, it removes old backups until only as many
// remain as the setting backup-keep allows. The returned error always includes the given error.
func (s *Schedule) trimIfFull(ctx context.Context, cluster *clusterv1.Cluster, failure error) error {
	if !errors.Is(failure, ErrFull) {
		return failure
	}
	store, err := s.places.Existing(cluster.GetSettings().GetBackupTo()) // unlike Create, Existing writes nothing
	if err == nil {
		err = store.trim(ctx, cluster.GetClusterId(), int(cluster.GetSettings().BackupKeepOrDefault()), s.progress)
	}
	if err != nil {
		return fmt.Errorf("%w; also, the old backups that exceed the backup-keep limit could not be removed completely: %w", failure, err)
	}
	return failure
}

func (s *Schedule) progress(what string, blocks, of uint64) {
	if time.Since(s.progressLogged) > 30*time.Second {
		s.progressLogged = time.Now()
		s.log.Info("a backup is in progress", zap.String("doing", what), zap.Uint64("blocks", blocks), zap.Uint64("of", of))
	}
}

// record stores the result of a backup in the directory. Storing it fails if the directory's leader has changed. The new leader
// then takes a backup of its own.
func (s *Schedule) record(ctx context.Context, request *nodev1.OperateRequest) {
	if _, err := s.node.Service().Operate(ctx, request); err != nil {
		s.log.Warn("recording the backup in the directory group failed", zap.Error(err))
	}
}
