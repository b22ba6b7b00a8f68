package router

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// The router tells nodes whether a block comes from a client. Only such blocks make the cluster take over its bucket; imported and
// restored blocks do not.
func TestNodesKnowClients(t *testing.T) {
	cluster := newFakeCluster(t, 2, 1, 1)
	r := cluster.start(t, Options{})
	block := importedBlock(1)
	encoded, err := block.MarshalVT()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.admin.ImportBlocks(t.Context(), &adminv1.ImportBlocksRequest{Blocks: [][]byte{encoded}}); err != nil {
		t.Fatal(err)
	}
	restores := metadata.NewIncomingContext(t.Context(), metadata.Pairs(RestoreHeader, "1"))
	for _, ctx := range []context.Context{restores, t.Context()} {
		if _, err := (&indexService{router: r}).AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block}); err != nil {
			t.Fatal(err)
		}
	}
	var got []bool
	for _, e := range cluster.calls("AddBlock") {
		got = append(got, e.request.(*nodev1.AddBlockRequest).GetFromClient())
	}
	if !slices.Equal(got, []bool{false, false, true}) {
		t.Errorf("from clients: %t, want that of an import, a restored block, and an add", got)
	}
}

// Until the cluster has taken over its bucket, no dead letter is moved back into the queue, because the metastore that still uses the
// bucket would delete it. After the takeover, the router must not refuse the request just because its map is stale.
func TestRetriesWaitForTheBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 2, 1, 1)
		change := func(change func(*clusterv1.Cluster)) {
			cluster.mu.Lock()
			defer cluster.mu.Unlock()
			source := proto.Clone(cluster.truth.Proto()).(*clusterv1.RangeMap)
			source.Cluster.MapVersion++
			change(source.Cluster)
			cluster.truth = newMap(t, source)
		}
		change(func(c *clusterv1.Cluster) { c.TakenOverAt = 0 })
		s := cluster.start(t, Options{}).admin
		request := &adminv1.RetryDLQRequest{Retry: &nodev1.RetryDLQRequest{Keys: []string{"k"}}}
		_, err := s.RetryDLQ(t.Context(), request)
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "skerry dlq take-over") || len(cluster.nodesAsked("RetryDLQ")) > 0 {
			t.Errorf("the bucket is another metastore's: %v", err)
		}
		change(func(c *clusterv1.Cluster) { c.TakenOverAt = 1 })
		if _, err := s.RetryDLQ(t.Context(), request); err != nil {
			t.Errorf("the bucket is taken over: %v", err)
		}
	})
}
