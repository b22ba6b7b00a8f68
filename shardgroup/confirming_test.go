package shardgroup_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/storage/objects"
)

// unreadableBlocks is a bucket whose object lookups can be made to fail.
type unreadableBlocks struct {
	objects.Bucket
	failing atomic.Bool
}

func (b *unreadableBlocks) Attributes(ctx context.Context, name string) (objects.Attributes, error) {
	if b.failing.Load() {
		return objects.Attributes{}, errors.New("the bucket is down")
	}
	return b.Bucket.Attributes(ctx, name)
}

// Workers report success whether or not they deleted anything. So a deleted tenant's tombstones are handed out repeatedly, until a
// check of the bucket shows that the objects are gone. Other tombstones are dropped at the first report of success.
func TestDeletedTenantsObjectsAreChecked(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	node, m, clock := openAt(t, func(o *shardgroup.Options) { o.HeartbeatInterval, o.RetentionInterval = 10*time.Millisecond, -1 })
	bucket := &unreadableBlocks{Bucket: openBucket(t)}
	if err := node.RecoverDeadLetters(bucket, 0); err != nil {
		t.Fatal(err)
	}
	store := func(block *metastorev1.BlockMeta) string {
		t.Helper()
		name := blockobject.Of(block.TenantName(), block.GetShard(), block.GetCompactionLevel(), ulid.MustParse(block.GetId())).Name()
		if err := bucket.Put(t.Context(), name, []byte("profiles")); err != nil {
			t.Fatal(err)
		}
		return name
	}
	remove := func(name string) {
		t.Helper()
		if err := bucket.Delete(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	const hour = int(time.Hour / time.Millisecond)
	first, second := testBlock(0, "anna", 1, 3), testBlock(1, "anna", 1, 3)
	add(t, node, m, first)
	add(t, node, m, second)
	names := []string{store(first), store(second), store(testBlock(-24*hour, "anna", 2, 3))}
	store(testBlock(hour, "anna", 2, 3)) // written after the deletion
	store(testBlock(-24*hour, "bert", 2, 3))
	add(t, node, m, testBlock(0, "bert", 2, 3))       // The last tombstone of a folder would be retried too.
	for _, tenant := range []string{"anna", "bert"} { // tombstones like those that retention creates
		owner := m.Lookup(clusterv1.BlockPoint(tenant, 2))
		_, err := node.Service().ImportTombstones(t.Context(), &nodev1.ImportTombstonesRequest{
			GroupId: dataGroup, Range: &clusterv1.RangeRef{Keyspace: owner.GetKeyspace(), Lo: owner.GetLo(), Hi: owner.GetHi(), Epoch: owner.GetEpoch()},
			Tombstones: []*metastorev1.Tombstones{{Shard: &metastorev1.ShardTombstone{
				Tenant: tenant, Shard: 2, Timestamp: blockTime.Add(-24 * time.Hour).UnixNano(), Duration: int64(6 * time.Hour),
			}}},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, piece := range m.Cover(clusterv1.Keyspace_KEYSPACE_TENANT, 0, 0) {
		_, err := node.Service().DeleteTenant(t.Context(), &nodev1.DeleteTenantRequest{
			GroupId: piece.GroupID, Ranges: []*clusterv1.RangeRef{piece.Ref}, Tenant: "anna", Until: uint64(clock.now().UnixMilli()),
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	// The function report makes a worker report all tombstones as done, and then advances the clock until the bucket check is due.
	report := func(reports uint32) {
		t.Helper()
		clock.advance(time.Hour)
		wait.For(t, "the worker's reports", func() bool {
			for _, assignment := range poll(t, node, 4).GetPoll().GetAssignments() {
				poll(t, node, 0, success(assignment, &metastorev1.CompactedBlocks{SourceBlocks: &metastorev1.BlockList{}}))
			}
			return !slices.ContainsFunc(tombstones(t, node), func(info *nodev1.TombstoneInfo) bool { return info.GetReports() != reports })
		})
		clock.advance(time.Minute)
	}
	finding := func() string {
		state, err := node.Service().ClusterState(t.Context(), &nodev1.ClusterStateRequest{})
		if err != nil {
			return "unknown"
		}
		for _, f := range state.GetFindings() {
			if f.GetCode() == "objects-not-deleted" {
				return f.GetCause()
			}
		}
		return ""
	}

	remove(names[0])
	report(1)
	wait.For(t, "a tombstone without the object that is gone", func() bool {
		return slices.ContainsFunc(tombstones(t, node), func(info *nodev1.TombstoneInfo) bool {
			return slices.Equal(info.GetTombstone().GetBlocks().GetBlocks(), []string{second.GetId()})
		})
	})
	wait.For(t, "the finding", func() bool { return strings.Contains(finding(), "/anna/") })
	if held := tombstones(t, node); len(held) != 2 {
		t.Fatalf("want the two tombstones of the deleted tenant: %v", held)
	}

	remove(names[1])
	remove(names[2])
	bucket.failing.Store(true)
	report(2)
	wait.For(t, "the finding about the bucket", func() bool { return strings.Contains(finding(), "the bucket is down") && len(tombstones(t, node)) == 1 })

	bucket.failing.Store(false)
	report(3)
	wait.For(t, "the end of the tombstones", func() bool { return len(tombstones(t, node)) == 0 && finding() == "" })
}
