package clustertest

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// A dead node's address is reused by a node of another cluster, which has the same groups and ranges. The routers and nodes of the
// original cluster must neither read from nor write to that node.
func TestAnotherClusterAtADeadAddress(t *testing.T) {
	c := startCluster(t, ClusterOptions{})
	dead := c.Nodes[2]
	must(t, dead.Process.Kill())
	stranger, err := dead.Stranger()
	must(t, err)
	t.Cleanup(func() { must(t, stranger.Leave()) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, stranger.Process.AwaitReady(ctx))

	living := []string{c.RouterAddress, c.Nodes[0].Public(), c.Nodes[1].Public()}
	var writers []*writer
	var writing sync.WaitGroup
	for _, place := range places(t, c) {
		for i, address := range living {
			w := &writer{place: place, client: newPyroscope(t, c, address), name: strconv.Itoa(i)}
			writers = append(writers, w)
			writing.Go(func() {
				for serial := range 100 {
					block := w.block(serial, time.Now())
					if err := w.client.add(t.Context(), block); err != nil {
						t.Errorf("add: %v", err)
						return
					}
					w.acked = append(w.acked, block.Id)
					// The block must be visible immediately, through any node.
					got, err := newPyroscope(t, c, living[serial%len(living)]).get(t.Context(), w.tenant, w.shard, []string{block.Id})
					if err != nil || len(got) != 1 {
						t.Errorf("an acknowledged block is not found: %d, %v", len(got), err)
					}
				}
			})
		}
	}
	writing.Wait()
	for _, w := range writers {
		w.wantAll(t)
	}
	conn, err := c.dial(stranger.Public)
	must(t, err)
	state, err := adminv1.NewAdminServiceClient(conn).Status(t.Context(), &adminv1.StatusRequest{})
	must(t, err)
	for _, node := range state.GetNodes() {
		for _, replica := range node.GetReplicas() {
			if replica.GetBlocks() > 0 {
				t.Errorf("%d blocks lie in group %d of the other cluster", replica.GetBlocks(), replica.GetGroupId())
			}
		}
	}
}
