package deletions

import (
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/proto/blockobject"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// A check that looks in the wrong place finds nothing, and so confirms a deletion that has not happened.
func TestChecksFindOnlyTheObjectsOfTheirTombstone(t *testing.T) {
	bucket, err := objects.OpenFolder(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	start := time.Date(2030, 1, 1, 6, 0, 0, 0, time.UTC)
	last := ulid.MustNew(ulid.Timestamp(start.Add(retention.PartitionDuration))-1, nil)
	next := ulid.MustNew(last.Time()+1, nil)
	put := func(tenant string, shard, level uint32, id ulid.ULID) string {
		name := blockobject.Of(tenant, shard, level, id).Name()
		if err := bucket.Put(t.Context(), name, []byte("profiles")); err != nil {
			t.Fatal(err)
		}
		return name
	}
	block, segment := put("acme", 7, 3, last), put("", 7, 0, last)
	put("acme", 8, 3, next)
	partition := uint64(start.Unix())
	both := []string{last.String(), next.String()}
	for _, test := range []struct {
		tombstone *raftlogv1.Tombstone
		gone      []string
		left      string
	}{
		{&raftlogv1.Tombstone{Tenant: "acme", Shard: 7, Level: 3, Blocks: both}, both[1:], block},
		{&raftlogv1.Tombstone{Shard: 7, Blocks: both}, both[1:], segment},
		{&raftlogv1.Tombstone{Tenant: "bolt", Shard: 7, Level: 3, Blocks: both}, both, ""},
		{&raftlogv1.Tombstone{Tenant: "acme", Shard: 7, Partition: partition}, nil, block},
		{&raftlogv1.Tombstone{Tenant: "acme", Shard: 8, Partition: partition}, nil, ""},
		{&raftlogv1.Tombstone{Shard: 7, Partition: partition}, nil, segment},
		{&raftlogv1.Tombstone{Shard: 8, Partition: partition}, nil, ""},
		{&raftlogv1.Tombstone{Tenant: "acm", Shard: 7, Partition: partition}, nil, ""},
	} {
		gone, left, err := findObjects(t.Context(), bucket, test.tombstone)
		if err != nil || !slices.Equal(gone, test.gone) || left != test.left {
			t.Errorf("%v: %v are gone, and %q is left; %v", test.tombstone, gone, left, err)
		}
	}
}
