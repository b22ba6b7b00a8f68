package shardgroup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"go.opentelemetry.io/otel/trace"

	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/disk"
	"github.com/skerrydb/skerry/shardgroup/internal/adaptive"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/reads"
	"github.com/skerrydb/skerry/shardgroup/overrides"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// SpreadOptions are the settings of adaptive placement, for Node.SpreadDatasets.
type SpreadOptions = adaptive.Options

// Options are a node's settings. DataDir is required; any other field that is zero gets its default.
type Options struct {
	// DataDir is the folder that holds the node's identity, Raft log and store. It is created if missing.
	DataDir string
	// RaftAddress is where other nodes reach this node's Raft transport. Default 127.0.0.1:9099.
	RaftAddress string
	// RaftListenAddress is where the Raft transport listens, if that differs from RaftAddress.
	RaftListenAddress string
	// APIAddress is where routers and other nodes reach this node's API. It is recorded in the directory.
	APIAddress string
	// IP is the IP address that the host names in RaftAddress and APIAddress resolve to. When a node's IP address changes, other nodes
	// use this value as long as their DNS servers still return the old address. It may be empty.
	IP string
	// Zone is the node's failure domain. It is recorded in the directory.
	Zone string
	// Version is the human-readable version of the build. It is recorded in the directory.
	Version string
	// Found, if true, makes a node with an empty data directory bootstrap (found) a single-node cluster. Otherwise such a node waits
	// until it is included in a new cluster (NodeService.Found), or until it can join a cluster at the addresses in Join.
	Found bool
	// Join lists node API addresses of the cluster to join.
	Join []string
	// Resolve expands the addresses in Join into the addresses of individual nodes, since one name may resolve to several nodes. It
	// is called repeatedly, and its results are passed to Peers. By default Join is used unchanged.
	Resolve func(ctx context.Context, addresses []string) []string
	// Peers returns the client of the node at an API address. It must not block. If it is nil, the node cannot reach other nodes.
	Peers func(address string) (nodev1.NodeServiceClient, error)
	// NamedPeers is like Peers, but its clients' calls carry the id of the intended node; see nodev1.NamedClient. If it is nil,
	// Peers is used, and the identity of the responding node is not checked.
	NamedPeers func(address string, meant nodev1.Names, demanded bool) (nodev1.NodeServiceClient, error)
	// Transport carries Raft's messages. By default, dragonboat's own transport is used.
	Transport config.TransportFactory
	// Certificates returns the expiry times of the node's TLS certificates, for diagnostics. It may be nil.
	Certificates func() []*nodev1.CertificateReport
	// Workers lists the compaction-workers that poll the router in the same process, for the status page. It may be nil.
	Workers func() []*nodev1.Worker
	// DescribeProcess adds facts about the surrounding process, such as its resource limits, to an Activity response. It may be nil.
	DescribeProcess func(*nodev1.ActivityResponse)
	// History is the process's history, which the node API serves. It may be nil.
	History *events.History
	// OpenPorts lists the ports that other machines can use without authentication, each by the name of its setting. It is used for
	// diagnostics, and may be nil.
	OpenPorts func() []string
	// BackupFolderError returns the reason why the node cannot use the folder of scheduled backups, for diagnostics. It may be nil.
	BackupFolderError func() string
	// ObjectsUnset is true if the node runs without an object store. RecoverDeadLetters then ignores its bucket, which may be nil.
	ObjectsUnset bool
	// AwaitsBucket is true if RecoverDeadLetters will be called. Until then the node acts as if it could not read the bucket's owner record: it hands out no
	// deletions, recovers no dead letters and writes no placement rules. The field has no effect with ObjectsUnset.
	AwaitsBucket bool
	// Disk has the thresholds at which the disk counts as slow, stalled, almost full and full.
	Disk disk.Options
	// HeartbeatInterval is the time between two reports to the directory's leader. Default 1 s.
	HeartbeatInterval time.Duration
	// Groups is the number of data groups in a new cluster. Default 4.
	Groups int
	// StreamGroups is the number of groups among which a new cluster divides its streams. Default clusterv1.DefaultStreamGroups.
	StreamGroups int
	// StreamGroupsChosen stores StreamGroups as the setting stream-groups of a new single-node cluster, so that rebalances keep it.
	StreamGroupsChosen bool
	// Founding is the first map of a new multi-node cluster (see NewFounding), and NodeID is this node's id in that map. All nodes
	// must get the same map and start at the same time. Later starts need neither field. Default: a single-node cluster.
	Founding *clusterv1.RangeMap
	NodeID   string
	// RTT is Raft's unit of time. An election starts after 12 to 20 RTT without a leader. Default 50 ms.
	RTT time.Duration
	// CacheBytes is the size of the store's block cache, which all groups share. 0 selects the store's default.
	CacheBytes int64
	// QueryCacheBytes is the most that queries add to the part of that cache which is in use. 0 means no limit.
	QueryCacheBytes int64
	// MemTableBytes is the size of the store's memtable, which all groups share. 0 selects the store's default.
	MemTableBytes int64
	// TableFiles is the number of table files that the store keeps open. 0 selects the store's default.
	TableFiles int
	// IndexCacheBytes is the size of the cache for the strings and label sets of index shards. All groups share it. Default 64 MiB.
	IndexCacheBytes int
	// MaxReads is the maximum number of queries that read the store concurrently. Default 64.
	MaxReads int
	// MaxQueuedReads is the maximum number of queries that wait for one of the MaxReads slots. Further queries are refused. Default
	// 1,024.
	MaxQueuedReads int
	// MaxAnswersBytes limits the total size of the responses that are being built. It must be at least 100 MiB, the maximum size of
	// one response. Default 512 MiB.
	MaxAnswersBytes int64
	// QueryTimeout limits the time that one query may spend reading the store. Default 15 s.
	QueryTimeout time.Duration
	// Tracing receives spans of reads and proposals. It may be nil.
	Tracing trace.TracerProvider
	// Compaction configures compaction. If the whole struct is zero, schedule.Defaults is used. Individual zero fields get no default,
	// so start from schedule.Defaults to change one field. The number of blocks per job at each level must equal the level's entry in
	// queue.Full, because the order of the compaction queue depends on these numbers. The cluster's settings can raise the number
	// of segments per job.
	Compaction schedule.Config
	// Retention configures retention. Retention.Periods applies to tenants without overrides, unless the periods come from
	// Options.OverridesPath or Options.Periods. If the whole struct is zero, retention.Defaults is used. Single zero fields get no
	// default.
	Retention retention.Config
	// RetentionInterval is the time between two sweeps of a group for expired data, and also the delay before the first sweep.
	// Default 15 minutes. If it is negative, nothing expires.
	RetentionInterval time.Duration
	// ObjectCheckInterval is the time between two requests to the bucket that check that an indexed object exists and has the right size. The default, 0,
	// turns these checks off.
	ObjectCheckInterval time.Duration
	// OverridesPath names Pyroscope's runtime overrides file, which has the retention periods of tenants. Nothing expires while the
	// file is unusable. The path may be empty.
	OverridesPath string
	// OverridesInterval is how often the overrides file is checked for changes. Default overrides.Interval, 10 s.
	OverridesInterval time.Duration
	// Periods, if set, provides the retention periods instead of the overrides file. It is called before each sweep. If it returns
	// an error, nothing expires in that sweep. The node does not compare these periods with those of other nodes.
	Periods func() (retention.Periods, error)
	// Now is the node's clock. It must measure elapsed time accurately. Default time.Now.
	Now func() time.Time
	// ClockOff returns an offset that is added to the wall clock, for tests of wrong clocks. It may be nil.
	ClockOff func() time.Duration
	// RecordWork is how many bytes of Raft entries the node applies between two truncations of its logs. Each entry counts 4 KiB extra.
	// Tests lower it so that followers need snapshots. Default 64 MiB.
	RecordWork uint32
}

const (
	defaultRaftAddress = "127.0.0.1:9099"
	defaultGroups      = 4
	defaultRTT         = raft.DefaultRTT
	defaultIndexCache  = 64 << 20
	maxGroups          = 1024

	defaultMaxReads        = 64
	defaultMaxQueuedReads  = 1024
	defaultMaxAnswersBytes = 512 << 20
	defaultQueryTimeout    = 15 * time.Second

	defaultRetentionInterval = 15 * time.Minute
	defaultHeartbeatInterval = time.Second
)

func (o Options) withDefaults() Options {
	o.RaftAddress = cmp.Or(o.RaftAddress, defaultRaftAddress)
	o.Groups = cmp.Or(o.Groups, defaultGroups)
	o.StreamGroups = cmp.Or(o.StreamGroups, clusterv1.DefaultStreamGroups(o.Groups))
	o.RTT = cmp.Or(o.RTT, defaultRTT)
	o.OverridesInterval = cmp.Or(o.OverridesInterval, overrides.Interval)
	o.IndexCacheBytes = cmp.Or(o.IndexCacheBytes, defaultIndexCache)
	o.MaxReads = cmp.Or(o.MaxReads, defaultMaxReads)
	o.MaxQueuedReads = cmp.Or(o.MaxQueuedReads, defaultMaxQueuedReads)
	o.MaxAnswersBytes = cmp.Or(o.MaxAnswersBytes, defaultMaxAnswersBytes)
	o.QueryTimeout = cmp.Or(o.QueryTimeout, defaultQueryTimeout)
	if reflect.ValueOf(o.Compaction).IsZero() {
		o.Compaction = schedule.Defaults()
	}
	if reflect.ValueOf(o.Retention).IsZero() {
		o.Retention = retention.Defaults()
	}
	o.RetentionInterval = cmp.Or(o.RetentionInterval, defaultRetentionInterval)
	o.HeartbeatInterval = cmp.Or(o.HeartbeatInterval, defaultHeartbeatInterval)
	if o.Peers == nil {
		o.Peers = func(address string) (nodev1.NodeServiceClient, error) {
			return nil, fmt.Errorf("%w: cannot reach the node at %s: no peer client is configured", fault.ErrNotReady, address)
		}
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

// Validate returns an error that lists all invalid options.
func (o Options) Validate() error {
	o = o.withDefaults()
	var errs []error
	if o.DataDir == "" {
		errs = append(errs, errors.New("the data directory is not set"))
	}
	if host, _, err := net.SplitHostPort(o.RaftAddress); err != nil {
		errs = append(errs, fmt.Errorf("the Raft address %q is not HOST:PORT: %w", o.RaftAddress, err))
	} else if host == "" {
		errs = append(errs, fmt.Errorf("the Raft address %q has no host that other nodes can dial", o.RaftAddress))
	}
	if o.Groups < 1 || o.Groups > maxGroups {
		errs = append(errs, fmt.Errorf("the number of groups is %d, must be 1 to %d", o.Groups, maxGroups))
	}
	if o.StreamGroups < 1 || o.StreamGroups > o.Groups {
		errs = append(errs, fmt.Errorf("the number of stream groups is %d, must be 1 to the number of groups (%d)", o.StreamGroups, o.Groups))
	}
	if o.Founding != nil {
		errs = append(errs, cluster.CheckFounding(o.Founding, o.NodeID))
	}
	if o.HeartbeatInterval < time.Millisecond {
		errs = append(errs, fmt.Errorf("the heartbeat interval is %s, must be at least 1ms", o.HeartbeatInterval))
	}
	if o.RTT < time.Millisecond {
		errs = append(errs, fmt.Errorf("the Raft round trip time is %s, must be at least 1ms", o.RTT))
	}
	if o.CacheBytes < 0 || o.MemTableBytes < 0 || o.IndexCacheBytes < 0 {
		errs = append(errs, errors.New("cache and memtable sizes cannot be negative"))
	}
	if o.MaxReads < 1 || o.MaxQueuedReads < 1 || o.QueryTimeout < 0 {
		errs = append(errs, errors.New("the read limits and the query timeout cannot be negative"))
	}
	if o.MaxAnswersBytes < reads.MaxAnswerBytes {
		errs = append(errs, fmt.Errorf("the memory limit for all responses is %d bytes, must be at least %d (the largest response)",
			o.MaxAnswersBytes, reads.MaxAnswerBytes))
	}
	errs = append(errs, o.Disk.Validate())
	errs = append(errs, o.validateCompaction()...)
	return errors.Join(errs...)
}

func (o Options) validateCompaction() []error {
	var errs []error
	if err := o.Compaction.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("compaction: %w", err))
	}
	if err := o.Retention.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("retention: %w", err))
	}
	levels := o.Compaction.Compaction.Levels
	if len(levels) > queue.Levels {
		return append(errs, fmt.Errorf("compaction: %d levels are configured, but the queue supports only %d", len(levels), queue.Levels))
	}
	for level, rules := range levels {
		if want := queue.Full[level]; rules.BlocksMax != want {
			errs = append(errs, fmt.Errorf("compaction: level %d is configured with %d blocks in a job, must be %d, "+
				"because the order of the compaction queue on all replicas depends on that number",
				level, rules.BlocksMax, want))
		}
	}
	return errs
}
