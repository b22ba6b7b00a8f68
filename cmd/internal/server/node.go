package server

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/server/memory"
	"github.com/skerrydb/skerry/internal/cgroup"
	"github.com/skerrydb/skerry/internal/events"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/shardgroup/disk"
)

// clusterNode is the part of shardgroup.Node that the server uses.
type clusterNode interface {
	// Service returns the node API, which responds in every phase, even before the node has a cluster.
	Service() nodev1.NodeServiceServer
	// ServerOptions returns the gRPC options that the node API needs.
	ServerOptions() []grpc.ServerOption
	// Ready returns nil if the node can serve, and otherwise the reason.
	Ready() error
	Joined() error
	// ClockFault returns an error if the node's clock is not trusted. Such a node can still serve.
	ClockFault() error
	// Starved reports whether the node lacks CPU time. Such a node can still serve, but slowly.
	Starved() bool
	// Sick reports whether most other nodes would serve clients better.
	Sick() bool
	// AwaitStop returns nil once the node can stop without causing any group to lose its quorum.
	AwaitStop(ctx context.Context) error
	// Drain transfers the node's leaderships until the context ends.
	Drain(ctx context.Context) error
	// Failed delivers a fatal error, after which the process must exit.
	Failed() <-chan error
	// ClusterID is empty until the node has a cluster.
	ClusterID() string
	ID() string
	// LeaderEpoch returns 0 unless the node leads the group.
	LeaderEpoch(group uint64) uint64
	CheckDeletionsWith(backup.DeletionCheck)
	Close() error
}

func (s *server) startNode(ctx context.Context) error {
	options, err := s.nodeOptions()
	if err != nil {
		return err
	}
	if err := checkRoom(s.settings.DataDir); err != nil {
		return err
	}
	backups := backup.NewSchedule(s.settings.Place, s.settings.DataDir, options.Version, s.log.Named("backup"))
	options.BackupFolderError = backups.FolderError
	node, err := shardgroup.Open(ctx, options, s.log, s.metrics)
	if err != nil {
		return err
	}
	s.node = node
	cpuLimit := func() float64 { return cgroup.CPUs(os.DirFS("/")) }
	s.background.Go(func() { memory.FollowWrites(s.streams, node.Written, cpuLimit) })
	s.history.Keep(node.ID(), filepath.Join(s.settings.DataDir, events.Folder))
	s.describeNode()
	if s.security.certs != nil {
		s.security.certs.UseClock(node.Time)
	}
	if err := s.openObjects(); err != nil {
		return err
	}
	if err := node.RecoverDeadLetters(s.objects, s.settings.DeadLetters.Interval); err != nil {
		return err
	}
	s.background.Go(func() { backups.Run(s.streams, node, s.reachFrom(node)) })
	if !s.settings.SpreadsDatasets() {
		return nil
	}
	spreading := s.settings.Spread.Options()
	spreading.Bucket = s.objects
	return node.SpreadDatasets(spreading)
}

// reachFrom returns the function through which a backup reaches nodes. It calls this process's node directly, and other nodes
// through the connection pool.
func (s *server) reachFrom(node *shardgroup.Node) backup.Reach {
	return func(id string) (backup.Node, error) {
		if id == node.ID() {
			return router.Direct(node.Service()), nil
		}
		return s.pool.NamedClient(node.Map().Node(id).GetApiAddress(), nodev1.Names{ClusterID: node.ClusterID(), NodeID: id}, true)
	}
}

// nodeOptions converts the settings into the node's options.
func (s *server) nodeOptions() (shardgroup.Options, error) {
	raft, err := s.security.raftTransport(s.settings, s.files.Raft, s.log, s.metrics)
	if err != nil {
		return shardgroup.Options{}, err
	}
	if doubt := s.settings.Retention.Doubt(); doubt != "" {
		s.log.Warn(doubt)
	}
	if doubt := s.settings.RaftDoubt(); doubt != "" {
		s.log.Warn(doubt)
	}
	objectChecks := s.settings.ObjectCheck
	if !s.settings.HasBucket() {
		objectChecks = 0
	}
	return shardgroup.Options{
		DataDir: s.settings.DataDir, RaftAddress: s.settings.RaftAdvertised(), RaftListenAddress: s.settings.RaftAddress,
		APIAddress: s.ports.nodeAdvertised, IP: s.settings.AdvertiseIP, Zone: s.settings.Zone, Version: build.Read().Version,
		Found: s.settings.Command == config.CommandServe, Join: s.settings.Join, Resolve: s.pool.Resolve, Transport: raft,
		Peers: s.pool.Client, NamedPeers: s.pool.NamedClient,
		Disk: diskOptions(s.settings.Disk), ObjectsUnset: !s.settings.HasBucket(), AwaitsBucket: true, ObjectCheckInterval: objectChecks,
		Groups: s.settings.Groups, StreamGroups: s.settings.StreamGroupCount(), StreamGroupsChosen: s.settings.StreamGroups > 0,
		RTT: s.settings.RaftRTT, CacheBytes: s.settings.CacheBytes, MemTableBytes: s.settings.MemtableBytes, TableFiles: s.files.Tables,
		QueryCacheBytes: s.queryCacheBytes,
		MaxReads:        s.settings.ReadsMax, MaxQueuedReads: 16 * s.settings.ReadsMax,
		MaxAnswersBytes: s.settings.AnswersBytesMax, QueryTimeout: s.settings.QueryTimeout,
		IndexCacheBytes: int(s.settings.IndexCacheBytes), Tracing: s.tracing,
		Compaction: s.settings.Compaction.Schedule(), Retention: s.settings.Retention.Plan(), RetentionInterval: sweepInterval(s.settings.Retention.Interval),
		OverridesPath: s.settings.Retention.OverridesFile, OverridesInterval: s.settings.Retention.OverridesReload,
		ClockOff: clockOff(), RecordWork: recordWork(),
		Certificates: s.security.certificates(), OpenPorts: s.openPortSettings, Workers: s.workers, DescribeProcess: s.describeActivity,
		History: s.history,
	}, nil
}

// diskOptions converts the disk settings. A disk is reported as slow well before it counts as stalled.
func diskOptions(settings config.Disk) disk.Options {
	return disk.Options{
		StallAfter: settings.StallTimeout, SlowAfter: min(2*time.Second, settings.StallTimeout/2),
		SoftBytes: uint64(settings.LowBytes), HardBytes: uint64(settings.FullBytes),
	}
}

// sweepInterval converts the setting into the node's option. "Never" is 0 in the setting, but a negative value in the option.
func sweepInterval(interval time.Duration) time.Duration {
	return cmp.Or(interval, -1)
}
