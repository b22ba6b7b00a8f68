package shardgroup_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/simnet"
	"github.com/skerrydb/skerry/planner/schedule"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// taskInterval is the time between two passes of each leader's task on a single node.
	taskInterval = 5 * time.Second
	otherCluster = "22222222-2222-4222-8222-222222222222"
	// singleShard is the shard of the blocks that servicesBlock returns.
	singleShard = 7
)

// single is a cluster of one node and one data group, which owns its bucket. It is for quick tests of what the features
// pass to each other.
type single struct {
	*shardgroup.Node
	t      *testing.T
	ranges *clusterv1.Map
	bucket *unwritableRecords
}

// unwritableRecords is a bucket that can be made to refuse the records of deletions and removals.
type unwritableRecords struct {
	objects.Bucket
	failing atomic.Bool
}

func (b *unwritableRecords) Put(ctx context.Context, name string, content []byte) error {
	if b.failing.Load() && strings.HasPrefix(name, records.Prefix) {
		return errors.New("the bucket is down")
	}
	return b.Bucket.Put(ctx, name, content)
}

func (b *unwritableRecords) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	if b.failing.Load() && strings.HasPrefix(name, records.Prefix) {
		return errors.New("the bucket is down")
	}
	return b.Bucket.PutIfAbsent(ctx, name, content)
}

// onSingle runs a test in simulated time, a day after blockTime. Jobs and tombstones are due after a second.
func onSingle(t *testing.T, test func(*testing.T, *single), changes ...func(*shardgroup.Options)) {
	t.Helper()
	simnet.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(blockTime.Add(24 * time.Hour)))
		node := newCluster(t).start("a", func(o *shardgroup.Options) {
			o.Found = true
			o.Join = nil
			o.Groups = 1
			o.RTT = 250 * time.Millisecond // An idle node costs CPU time for each tick.
			o.HeartbeatInterval = taskInterval / 5
			o.RetentionInterval = taskInterval
			o.Compaction = schedule.Defaults()
			o.Compaction.Compaction.Levels[0].AgeMax = time.Second
			o.Compaction.Compaction.TombstoneDelay = time.Second
			o.Compaction.Compaction.TombstoneRide = time.Second
			for _, change := range changes {
				change(o)
			}
		})
		wait.For(t, "the leader's claim", func() bool { return node.LeaderEpoch(dataGroup) > 0 })
		s := &single{Node: node, t: t, ranges: rangeMap(t, node), bucket: &unwritableRecords{Bucket: openBucket(t)}}
		s.setOwner(node.ClusterID(), "")
		s.check(node.RecoverDeadLetters(s.bucket, taskInterval))
		synctest.Wait()
		test(t, s)
	})
}

func (s *single) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// passes lets each leader's task make some passes.
func (s *single) passes(n int) {
	time.Sleep(time.Duration(n) * taskInterval)
	synctest.Wait()
}

// setOwner replaces the bucket's owner record, and has the node read it. The further fields start with a comma.
func (s *single) setOwner(id, fields string) {
	s.check(s.bucket.Put(s.t.Context(), owner.RecordName, fmt.Appendf(nil, `{"cluster_id": %q%s}`, id, fields)))
	s.ReadOwner(s.t.Context())
}

func (s *single) mirror() { s.setOwner(otherCluster, `, "mirror": true`) }

// setRestoring makes the node believe that the recovery of a group has, or has not yet, caught up with the bucket.
func (s *single) setRestoring(open bool) {
	s.check(s.Pretend(func(c *clusterv1.Cluster) {
		c.Restoration = &clusterv1.Restoration{ClusterId: c.GetClusterId(), State: clusterv1.Restoration_STATE_DONE}
		if open {
			c.Restoration.State = clusterv1.Restoration_STATE_LOADED
		}
	}))
}

// servicesBlock returns a finished block with a dataset for each service. Its id and its data have the given time.
func servicesBlock(tenant string, at time.Time, services ...string) *metastorev1.BlockMeta {
	var parts []part
	for _, service := range services {
		parts = append(parts, part{tenant, service, "test", at.UnixMilli()})
	}
	return makeBlock(ulid.MustNew(ulid.Timestamp(at), nil), tenant, singleShard, 3, parts)
}

func (s *single) add(blocks ...*metastorev1.BlockMeta) {
	s.t.Helper()
	for _, block := range blocks {
		if !add(s.t, s.Node, s.ranges, block) {
			s.t.Fatalf("block %s was not added", block.GetId())
		}
	}
}

// store writes a block's object, which has only a footer, and returns its name.
func (s *single) store(block *metastorev1.BlockMeta) string {
	name := blockobject.Of(block.TenantName(), block.GetShard(), block.GetCompactionLevel(), ulid.MustParse(block.GetId())).Name()
	footer, err := blockobject.Encode(block)
	s.check(err)
	s.check(s.bucket.Put(s.t.Context(), name, footer))
	return name
}

// lists reports whether the index has a block.
func (s *single) lists(block *metastorev1.BlockMeta) bool {
	s.t.Helper()
	job := &metastorev1.CompactionJob{Tenant: block.TenantName(), Shard: block.GetShard(), SourceBlocks: []string{block.GetId()}}
	found, err := sourcesOf(s.t.Context(), s.t, s.Node, s.ranges, job)
	s.check(err)
	return len(found) > 0
}

// whole returns the group's only range in a keyspace.
func (s *single) whole(keyspace clusterv1.Keyspace) []*clusterv1.RangeRef {
	return []*clusterv1.RangeRef{s.ranges.Cover(keyspace, 0, 0)[0].Ref}
}

// serviceDeletion returns the request that deletes a service in the tenants' range.
func (s *single) serviceDeletion(tenant, service string, until time.Time) *nodev1.DeleteServiceRequest {
	return &nodev1.DeleteServiceRequest{
		GroupId: dataGroup, Ranges: s.whole(clusterv1.Keyspace_KEYSPACE_TENANT),
		Deletion: &raftlogv1.DeletedService{Tenant: tenant, Service: service, Until: ulid.Timestamp(until)},
	}
}

func (s *single) deleteService(tenant, service string, until time.Time) {
	s.t.Helper()
	_, err := s.Service().DeleteService(s.t.Context(), s.serviceDeletion(tenant, service, until))
	s.check(err)
}

// removal returns an operator's request to remove a block.
func (s *single) removal(block *metastorev1.BlockMeta) *nodev1.RemoveBlocksRequest {
	return &nodev1.RemoveBlocksRequest{
		GroupId: dataGroup, Range: addRequest(s.t, s.ranges, block).GetRange(), Cause: nodev1.RemovalCause_REMOVAL_CAUSE_GIVEN_UP,
		Blocks: &raftlogv1.RemoveBlocks{Tenant: block.TenantName(), Shard: block.GetShard(), Blocks: []string{block.GetId()}},
	}
}

// records returns the bucket's records.
func (s *single) records() records.Set {
	all, err := records.Read(s.t.Context(), s.bucket, nil)
	s.check(err)
	return all
}

// handOut polls as a worker does, and returns the jobs that it gets. A poll cannot assign the jobs that it creates.
func (s *single) handOut() (jobs []*metastorev1.CompactionJob) {
	for range 3 {
		jobs = append(jobs, poll(s.t, s.Node, 20).GetPoll().GetCompactionJobs()...)
	}
	return jobs
}
