package simcluster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/internal/harness/simnet"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/shardgroup/disk"
	"github.com/skerrydb/skerry/storage/objects"
)

// life is the cluster of TestLongLife with its clients. It has no model, because a model remembers all of its past.
type life struct {
	*testing.T
	dir     string
	born    time.Time
	bucket  *countedBucket
	periods atomic.Pointer[retention.Periods]
	nodes   []*shardgroup.Node
	metrics []*prometheus.Registry
	conn    *grpc.ClientConn

	jobs testworker.Jobs[struct{}]
	// deletions counts the worker's attempts to delete an object, by folder, so that each run has the same failures.
	deletions map[string]int
	// merges counts the jobs that have merged finished blocks.
	merges int
}

// countedBucket counts the nodes' reads.
type countedBucket struct {
	*bucket
	reads atomic.Int64
}

func (b *countedBucket) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	b.reads.Add(1)
	return b.bucket.Get(ctx, name, limit)
}

func (b *countedBucket) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	b.reads.Add(1)
	return b.bucket.List(ctx, options)
}

func (l *life) must(err error) {
	l.Helper()
	if err != nil {
		l.Fatalf("%s: %v", l.now().UTC(), err)
	}
}

// now is the clock of the nodes and their clients. It runs faster than the timers, which makes all periods shorter.
func (l *life) now() time.Time { return l.born.Add(time.Since(l.born) * time.Duration(*lifeSpeed)) }

// hastened returns the time that timers count while the nodes' clock advances by the given duration.
func hastened(d time.Duration) time.Duration { return d / time.Duration(*lifeSpeed) }

func (l *life) sleepUntil(at time.Time) { time.Sleep(hastened(at.Sub(l.now()))) }

// startLife starts a cluster that runs until the test ends.
func startLife(t *testing.T, nodes int, periods retention.Periods) *life {
	l := &life{T: t, dir: t.TempDir(), born: time.Now(), deletions: map[string]int{}, jobs: testworker.Jobs[struct{}]{}}
	l.bucket = &countedBucket{bucket: newBucket("profiles")}
	l.periods.Store(&periods)
	t.Cleanup(func() { time.Sleep(time.Hour) }) // Let all timers fire, because synctest fails if goroutines remain blocked.
	layout := shardgroup.FoundingLayout{ClusterID: uuid.New().String(), Groups: 2, StreamGroups: 1, CreatedAt: time.Now().UnixNano()}
	for i := range nodes {
		address := fmt.Sprintf("127.1.0.%d:1", i+1)
		layout.Nodes = append(layout.Nodes, &clusterv1.Node{
			NodeId: uuid.New().String(), RaftAddress: address + "0", ApiAddress: address,
			MinFormat: clusterv1.MinFormat, MaxFormat: clusterv1.MaxFormat,
		})
	}
	first, err := shardgroup.NewFounding(layout)
	l.must(err)
	settings := first.Cluster.Settings
	settings.BackupTo = filepath.Join(l.dir, "backups")
	settings.BackupEvery = int64(hastened(3 * time.Hour))
	settings.BackupKeep = 2
	settings.Merging = true
	l.must(os.Mkdir(settings.BackupTo, 0o700))
	network := simnet.New()
	for _, member := range layout.Nodes {
		l.startNode(network, first, member)
	}
	clients := network.Host(clientsHost)
	t.Cleanup(clients.Close)
	l.conn, err = dialFrom(clients, layout.Nodes[0].ApiAddress)
	l.must(err)
	t.Cleanup(func() { _ = l.conn.Close() })
	for _, node := range l.nodes {
		l.must(await(t.Context(), time.Hour, node.Ready))
	}
	return l
}

// startNode starts a node with its router, its backups and its placement. Idle loops take most of the CPU time of a
// simulated day, so every interval that has a setting is long.
func (l *life) startNode(network *simnet.Network, first *clusterv1.RangeMap, member *clusterv1.Node) {
	log := zaptest.NewLogger(l.T, zaptest.Level(zap.ErrorLevel)).Named(member.ApiAddress)
	host, metrics := network.Host(member.ApiAddress), prometheus.NewRegistry()
	l.Cleanup(host.Close)
	pool, err := router.NewPool(router.PoolOptions{Dial: []grpc.DialOption{grpc.WithContextDialer(host.Dial)}})
	l.must(err)
	l.Cleanup(func() { pool.Close() })
	options := shardgroup.Options{
		DataDir: l.dataDir(len(l.nodes)), RaftAddress: member.RaftAddress, APIAddress: member.ApiAddress,
		Founding: first, NodeID: member.NodeId, Transport: host.Raft(), Peers: pool.Client, NamedPeers: pool.NamedClient,
		Now: l.now, RTT: 5 * time.Second, HeartbeatInterval: hastened(50 * time.Second), Disk: disk.Options{Interval: 10 * time.Minute},
		CacheBytes: 4 << 20, MemTableBytes: 1 << 20, IndexCacheBytes: indexCacheBytes, RecordWork: 256 << 10,
		AwaitsBucket: true, ObjectCheckInterval: time.Minute,
		Compaction: schedule.Defaults(), Retention: retention.Defaults(), RetentionInterval: hastened(15 * time.Minute),
		Periods: func() (retention.Periods, error) { return *l.periods.Load(), nil },
	}
	options.Compaction.Compaction.Levels[2].AgeMax = time.Hour // A partition then has several blocks to merge.
	options.Retention.Grace = lifeGrace
	options.Retention.EmptyAfter = periodOfLife()
	node, err := shardgroup.Open(l.Context(), options, log, metrics)
	l.must(err)
	l.Cleanup(func() { l.must(node.Close()) })
	l.nodes = append(l.nodes, node)
	l.metrics = append(l.metrics, metrics)
	l.must(node.RecoverDeadLetters(l.bucket, time.Minute))
	l.must(node.SpreadDatasets(shardgroup.SpreadOptions{
		Bucket: l.bucket, Interval: time.Minute, ExportLimits: true, ExportUsage: true, ExportBreakdown: true,
	}))

	direct := router.Direct(node.Service())
	settings := router.Options{ID: node.ID(), AllowTenantDeletion: true}
	routing, err := router.New(settings, pool.Nodes(node.ID(), direct), router.StaticSeeds(direct), log, metrics)
	l.must(err)
	l.Cleanup(func() { routing.Close() })
	serving, err := router.NodeServerOptions(nil, log, nil)
	l.must(err)
	server := grpc.NewServer(slices.Concat(serving, node.ServerOptions(), []grpc.ServerOption{grpc.WaitForHandlers(true)})...)
	l.Cleanup(server.Stop)
	nodev1.RegisterNodeServiceServer(server, node.Service())
	routing.RegisterPublic(server)
	routing.RegisterAdmin(server)
	go func() { _ = server.Serve(host.Listen(member.ApiAddress)) }() // Serve ends with the server.

	folders := func(place string) (objects.Options, error) { return objects.Options{Folder: place}, nil }
	reach := func(id string) (backup.Node, error) {
		meant := nodev1.Names{ClusterID: node.ClusterID(), NodeID: id}
		return pool.NamedClient(node.Map().Node(id).GetApiAddress(), meant, true)
	}
	var backups sync.WaitGroup
	backups.Go(func() { backup.NewSchedule(folders, options.DataDir, "", log).Run(l.Context(), node, reach) })
	l.Cleanup(backups.Wait)
}

func (l *life) dataDir(node int) string { return filepath.Join(l.dir, fmt.Sprint("node-", node)) }

// series names a dataset.
type series struct{ tenant, service string }

// store writes the object of a block with datasets of the given sizes, and returns its metadata.
func (l *life) store(id ulid.ULID, owner string, shard, level uint32, until int64, sizes map[series]uint64) *metastorev1.BlockMeta {
	block := &metastorev1.BlockMeta{
		FormatVersion: 1, Id: id.String(), Shard: shard, CompactionLevel: level,
		MinTime: int64(id.Time()), MaxTime: until, StringTable: []string{""},
	}
	intern := func(text string) int32 {
		if !slices.Contains(block.StringTable, text) {
			block.StringTable = append(block.StringTable, text)
		}
		return int32(slices.Index(block.StringTable, text))
	}
	block.Tenant = intern(owner)
	byName := func(a, b series) int {
		return slices.Compare([]string{a.tenant, a.service}, []string{b.tenant, b.service})
	}
	for _, s := range slices.SortedFunc(maps.Keys(sizes), byName) {
		block.Datasets = append(block.Datasets, &metastorev1.Dataset{
			Tenant: intern(s.tenant), Name: intern(s.service), MinTime: block.MinTime, MaxTime: until, Size: sizes[s],
			TableOfContents: []uint64{block.Size, block.Size + 1, block.Size + 2},
			Labels:          []int32{1, intern("service_name"), intern(s.service)},
		})
		block.Size += sizes[s]
	}
	l.must(l.bucket.Put(l.Context(), objectOf(block), make([]byte, block.Size)))
	return block
}

// work polls and runs jobs until there are none.
func (l *life) work() {
	for more := true; more; more = len(l.jobs) > 0 {
		response, err := ask(l.Context(), metastorev1.NewCompactionServiceClient(l.conn).PollCompactionJobs, l.jobs.Poll(64))
		l.must(err)
		granted, _ := l.jobs.Follow(response)
		for _, j := range granted {
			for _, tombstone := range j.Tombstones {
				l.clean(tombstone)
			}
			l.compact(j)
		}
	}
}

// clean makes one attempt to delete each object of a tombstone, and ignores failures, as Pyroscope's worker does.
func (l *life) clean(tombstone *metastorev1.Tombstones) {
	for _, name := range l.bucket.covered(tombstone) {
		folder := path.Dir(path.Dir(name))
		l.deletions[folder]++
		if l.deletions[folder]%failingDeletion == 0 {
			continue
		}
		if err := l.bucket.Delete(l.Context(), name); !errors.Is(err, objects.ErrNotFound) {
			l.must(err)
		}
	}
}

// compact writes one block for each tenant in a job's sources.
func (l *life) compact(j *testworker.Job[struct{}]) {
	if len(j.SourceBlocks) == 0 {
		j.Succeed(nil)
		return
	}
	found, err := ask(l.Context(), metastorev1.NewIndexServiceClient(l.conn).GetBlockMetadata, j.Sources())
	l.must(err)
	j.Succeed(found.Blocks)
	until, byTenant := int64(math.MinInt64), map[string]map[series]uint64{}
	for _, source := range found.Blocks {
		if !l.bucket.has(objectOf(source)) {
			l.Fatalf("the source %s of job %s was deleted", objectOf(source), j.Name)
		}
		until = max(until, source.MaxTime)
		for _, dataset := range source.Datasets {
			s := series{source.StringAt(dataset.Tenant), source.StringAt(dataset.Name)}
			if byTenant[s.tenant] == nil {
				byTenant[s.tenant] = map[series]uint64{}
			}
			byTenant[s.tenant][s] += dataset.Size
		}
	}
	for nth, tenant := range slices.Sorted(maps.Keys(byTenant)) {
		result := l.store(resultID(j.SourceBlocks, nth), tenant, j.Shard, j.CompactionLevel+1, until, byTenant[tenant])
		j.Result.NewBlocks = append(j.Result.NewBlocks, result)
	}
	if j.CompactionLevel >= 3 && len(found.Blocks) > 1 {
		l.merges++
	}
}

// objects returns the names in the bucket that have a prefix.
func (l *life) objects(prefix string) (names []string) {
	l.bucket.mu.Lock()
	defer l.bucket.mu.Unlock()
	for _, entry := range l.bucket.list(objects.ListOptions{Prefix: prefix}) {
		names = append(names, entry.Name)
	}
	return names
}
