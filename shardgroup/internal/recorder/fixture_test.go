package recorder

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/simnet"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	ownID   = "11111111-1111-4111-8111-111111111111"
	otherID = "22222222-2222-4222-8222-222222222222"
	nodeID  = "33333333-3333-4333-8333-333333333333"
	// interval is the recorder's Options.Interval.
	interval = 5 * time.Second
)

// fixture is a recorder whose cluster owns a bucket in a local folder.
type fixture struct {
	*Recorder
	t     *testing.T
	store *failingBucket
	guard *owner.Guard
	// group is nil until lead is called.
	group *raft.Replica
	// metrics has the metrics of the Raft host.
	metrics *raft.Metrics
}

// failingBucket is a bucket whose writes and lookups of sizes can be made to fail.
type failingBucket struct {
	objects.Bucket
	down, full atomic.Bool
	// refused is the prefix of the names whose writes fail with an error that has no known cause, or nil.
	refused atomic.Pointer[string]
}

var errDown = errors.New("the bucket is down")

func (b *failingBucket) Put(ctx context.Context, name string, content []byte) error {
	if err := b.refusal(name); err != nil {
		return err
	}
	return b.Bucket.Put(ctx, name, content)
}

func (b *failingBucket) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	if err := b.refusal(name); err != nil {
		return err
	}
	return b.Bucket.PutIfAbsent(ctx, name, content)
}

func (b *failingBucket) refusal(name string) error {
	if prefix := b.refused.Load(); b.down.Load() || (prefix != nil && strings.HasPrefix(name, *prefix)) {
		return errDown
	}
	if b.full.Load() {
		return syscall.ENOSPC
	}
	return nil
}

func (b *failingBucket) Attributes(ctx context.Context, name string) (objects.Attributes, error) {
	if b.down.Load() {
		return objects.Attributes{}, errDown
	}
	return b.Bucket.Attributes(ctx, name)
}

// simulated runs a test in simulated time.
func simulated(t *testing.T, test func(*testing.T, *fixture)) {
	simnet.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		node := &clusterv1.Node{NodeId: nodeID, State: clusterv1.NodeState_NODE_STATE_UP, MaxFormat: clusterv1.MaxFormat}
		first, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{ClusterID: ownID, Node: node, Groups: 4, StreamGroups: 1})
		check(t, err)
		for _, r := range first.Ranges { // One group has several ranges, so that their bounds matter.
			r.GroupId = first.Groups[1].GroupId
		}
		first.Cluster.TakenOverAt = 1
		c := cluster.New(cluster.Options{DataDir: dir, SetAddress: func(_, _ string) {}}, cluster.Identity{}, zap.NewNop())
		check(t, c.Maps.Offer(first))
		folder, err := objects.OpenFolder(t.TempDir())
		check(t, err)
		bucket := owner.NewBucket(c, dir, false, zap.NewNop())
		f := &fixture{t: t, store: &failingBucket{Bucket: folder}}
		stateOf := func(context.Context, records.Deletion) *nodev1.UnappliedState { return &nodev1.UnappliedState{} }
		f.Recorder = New(Options{Cluster: c, Bucket: bucket, Interval: interval, StateOf: stateOf}, zap.NewNop())
		f.guard = bucket.Attach(f.store, owner.MaxInterval)
		f.setOwner(map[string]any{"cluster_id": ownID})
		test(t, f)
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// setOwner replaces the bucket's owner record, and has the node read it.
func (f *fixture) setOwner(fields map[string]any) {
	content, err := json.Marshal(fields)
	check(f.t, err)
	check(f.t, f.store.Put(f.t.Context(), owner.RecordName, content))
	f.guard.Check(f.t.Context())
}

// change changes the cluster in the node's map.
func (f *fixture) change(change func(*clusterv1.Cluster)) {
	next := proto.CloneOf(f.options.Cluster.Map().Proto())
	next.Cluster.MapVersion++
	change(next.Cluster)
	check(f.t, f.options.Cluster.Maps.Offer(next))
}

// restoredFrom makes the cluster one that was restored from a backup of the given cluster.
func (f *fixture) restoredFrom(source string, state clusterv1.Restoration_State) {
	f.change(func(c *clusterv1.Cluster) {
		c.Restoration = &clusterv1.Restoration{ClusterId: source, State: state, BackupId: "backup", Place: "place"}
	})
}

// lead starts a group that has one replica, and all ranges.
func (f *fixture) lead() {
	first := f.options.Cluster.Map().Proto()
	node := quietNode{f.t, first}
	const address = "127.0.0.1:1"
	f.metrics = raft.NewMetrics()
	host := raft.NewHost(f.t.Context(), raft.Options{
		DataDir: f.t.TempDir(), NodeID: nodeID, RaftAddress: address, Transport: simnet.New().Host("a").Raft(),
		RTT: 250 * time.Millisecond, RecordWork: raft.DefaultRecordWork,
		Engine: kvtest.Engine(f.t, kv.EngineOptions{Durability: kv.NoWAL}), Cache: statemachine.NewCache(1 << 20),
		Clock: clock.New(time.Now, nil, func() bool { return true }), Metrics: f.metrics, Registerer: prometheus.NewRegistry(),
		Disk: node, Cluster: node, Listener: node,
	}, zap.NewNop())
	raft.LogTo(zap.NewNop())
	host.SetAddress(nodeID, address)
	check(f.t, host.Open(ownID))
	f.t.Cleanup(host.Close)
	record := first.GetGroups()[1]
	_, err := host.Place(record)
	check(f.t, err)
	f.group = host.Replica(record.GetGroupId())
	f.options.Groups = groups.New(host, nil)
	wait.For(f.t, "the group's leader", func() bool {
		_, behind := f.group.Behind()
		return !behind && f.group.Epoch() > 0
	})
}

// run runs the recorder until the test ends, and returns after its first round.
func (f *fixture) run() {
	go f.guard.Run(f.t.Context())
	go f.Run(f.t.Context())
	synctest.Wait()
}

// pass lets simulated time pass, and waits for the work that is due then.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// apply applies a command to the range of a tenant's shard 7, or to that of the segments if the tenant is empty.
func (f *fixture) apply(tenant string, kind raftlogv1.Kind, payload interface{ MarshalVT() ([]byte, error) }) {
	f.t.Helper()
	ref := clusterv1.RefAt(f.options.Cluster.Map().Proto().GetRanges(), tenant, 7)
	_, err := groups.Propose(f.t.Context(), f.group, groups.Command{Kind: kind, Range: ref, Payload: payload})
	check(f.t, err)
}

func (f *fixture) add(block *metastorev1.BlockMeta) {
	f.t.Helper()
	f.apply(block.TenantName(), raftlogv1.Kind_KIND_ADD_BLOCK, block)
}

// delete applies a deletion to the group, and writes no record.
func (f *fixture) delete(d records.Deletion) {
	f.t.Helper()
	if d.Service == "" {
		f.apply(d.Tenant, raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: d.Tenant, Until: d.Until})
		return
	}
	f.apply(d.Tenant, raftlogv1.Kind_KIND_DELETE_SERVICE, &raftlogv1.DeletedService{Tenant: d.Tenant, Service: d.Service, Until: d.Until})
}

// blockOf returns a block of the service "cart" in shard 7, whose id has the given time. At level 0 it returns a segment.
func blockOf(tenant string, level uint32, millis uint64) *metastorev1.BlockMeta {
	return &metastorev1.BlockMeta{
		Id: ulid.MustNew(millis, nil).String(), Tenant: int32(min(level, 1)), Shard: 7, CompactionLevel: level,
		StringTable: []string{"", tenant, "service_name", "cart"},
		Datasets:    []*metastorev1.Dataset{{Tenant: 1, Name: 3, Labels: []int32{1, 2, 3}}},
	}
}

// removalOf returns the record of a block's removal.
func removalOf(block *metastorev1.BlockMeta) records.Record {
	removal := &records.Removal{Tenant: block.TenantName(), Shard: block.GetShard(), Block: block.GetId(), Object: block.GetId()}
	return records.Record{Cluster: ownID, Removal: removal}
}

// write puts a record into the bucket, as another node would.
func (f *fixture) write(record records.Record) {
	check(f.t, records.Put(f.t.Context(), f.store, record.ID(), record))
}

// stored returns the bucket's records.
func (f *fixture) stored() records.Set {
	all, err := records.Read(f.t.Context(), f.store, nil)
	check(f.t, err)
	return all
}

func (f *fixture) report() *nodev1.NodeReport {
	report := &nodev1.NodeReport{}
	f.Report(report)
	return report
}

// applies reports whether the bucket has a record, and that is neither damaged nor left out.
func (f *fixture) applies(record records.Record) bool {
	stored, found := f.stored()[record.ID()]
	return found && stored.Damage == nil && stored.LeftOut == ""
}

// quietNode has the callbacks of a Raft host. It reports a large disk, and runs no leader's tasks.
type quietNode struct {
	t     *testing.T
	first *clusterv1.RangeMap
}

func (quietNode) Room() (free, kept uint64)                          { return 1 << 40, 0 }
func (quietNode) Synced(time.Duration)                               {}
func (quietNode) Restoring() bool                                    { return false }
func (n quietNode) FirstMap() *clusterv1.RangeMap                    { return n.first }
func (quietNode) Incomplete(context.Context) map[uint64]bool         { return nil }
func (quietNode) EnterFormat(uint32) error                           { return nil }
func (quietNode) Journaling() bool                                   { return false }
func (quietNode) Starts(*raft.Replica) func(context.Context, uint64) { return nil }
func (quietNode) Ended(uint64)                                       {}
func (quietNode) Applied(uint64)                                     {}
func (quietNode) Led(_, _ uint64)                                    {}
func (quietNode) Changed()                                           {}
func (quietNode) Quarantine(*metastorev1.BlockMeta, error)           {}
func (n quietNode) Fail(err error)                                   { n.t.Error(err) }
