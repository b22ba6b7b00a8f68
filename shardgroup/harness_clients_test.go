package shardgroup_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// clients are the writers, readers and compaction workers of a cluster. They go through a router, and know what queries must find.
type clients struct {
	testing.TB
	cl      *cluster
	queries metastorev1.MetadataQueryServiceClient
	index   metastorev1.IndexServiceClient
	work    metastorev1.CompactionServiceClient
	footers release.Footers

	mu    sync.Mutex
	added map[string]map[string]bool // by tenant
	reads int
}

var clientTenants = []string{"anna", "bert", "carl", "dora"}

// NodeClient implements router.Nodes over the nodes that run.
func (cl *cluster) NodeClient(record *clusterv1.Node) (nodev1.NodeServiceClient, error) {
	for _, node := range cl.running() {
		if node.ID() == record.GetNodeId() {
			return router.Direct(node.Service()), nil
		}
	}
	return nil, status.Error(codes.Unavailable, "connection refused")
}

func (cl *cluster) seeds() (all []nodev1.NodeServiceClient) {
	for _, node := range cl.running() {
		all = append(all, router.Direct(node.Service()))
	}
	return all
}

// compactsQuickly is an option for the shortened durations of the function quick.
func compactsQuickly(o *shardgroup.Options) { o.Compaction = quick() }

// movesQuickly is like compactsQuickly, with frequent heartbeats, so that the controller reacts quickly.
func movesQuickly(o *shardgroup.Options) {
	o.Compaction, o.HeartbeatInterval = quick(), 50*time.Millisecond
}

// clients starts a router, and connects to it.
func (cl *cluster) clients() *clients {
	cl.t.Helper()
	options := router.Options{QueryBudget: 10 * time.Second, GetBlocksBudget: 5 * time.Second}
	routing, err := router.New(options, cl, cl.seeds, nil, nil)
	if err != nil {
		cl.t.Fatal(err)
	}
	cl.t.Cleanup(routing.Close)
	serverOptions, err := router.ServerOptions(options, nil, nil)
	if err != nil {
		cl.t.Fatal(err)
	}
	server := grpc.NewServer(serverOptions...)
	routing.RegisterPublic(server)
	conn := cl.connect(server)
	return &clients{
		TB: cl.t, cl: cl, added: map[string]map[string]bool{}, queries: metastorev1.NewMetadataQueryServiceClient(conn),
		index: metastorev1.NewIndexServiceClient(conn), work: metastorev1.NewCompactionServiceClient(conn),
	}
}

// add adds a segment with data of all tenants, and retries until it succeeds.
func (c *clients) add(serial int) {
	block := testBlock(serial, "", uint32(1+serial%3), 0, clientTenants...)
	if err := c.footers.Put(block); err != nil {
		c.Error(err)
	}
	wait.For(c, "an add", func() bool {
		ctx, cancel := context.WithTimeout(c.Context(), 2*time.Second)
		defer cancel()
		_, err := c.index.AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block})
		return err == nil
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, tenant := range clientTenants {
		if c.added[tenant] == nil {
			c.added[tenant] = map[string]bool{}
		}
		c.added[tenant][fmt.Sprintf("%d-%s", serial, tenant)] = true
	}
}

// check verifies that a query finds all of a tenant's data exactly once. It returns false if the query failed.
func (c *clients) check(ctx context.Context, tenant string) bool {
	c.mu.Lock()
	expected := make([]string, 0, len(c.added[tenant]))
	for source := range c.added[tenant] {
		expected = append(expected, source)
	}
	c.mu.Unlock()
	answer, err := c.queries.QueryMetadata(ctx, &metastorev1.QueryMetadataRequest{
		TenantId: []string{tenant}, EndTime: 1 << 62, Query: "{}", Labels: []string{sourceLabel},
	})
	if err != nil {
		return false
	}
	counts := map[string]int{}
	for _, block := range answer.GetBlocks() {
		for _, source := range sourceLabels(block) {
			counts[source]++
		}
	}
	for _, source := range expected {
		if counts[source] != 1 {
			c.Errorf("%s was found %d times", source, counts[source])
		}
	}
	for source, n := range counts {
		if n > 1 {
			c.Errorf("%s was found %d times", source, n)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reads++
	return true
}

// worker runs compaction jobs until the context ends. It runs every second job as Pyroscope 2.2 does, which reads the
// sources' metadata through the router.
func (c *clients) worker(ctx context.Context) {
	jobs, versions, started := testworker.Jobs[struct{}]{}, []release.Version{release.V25, release.V22}, 0
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		answer, err := c.work.PollCompactionJobs(call, jobs.Poll(4))
		cancel()
		if err != nil {
			pace(ctx, 20*time.Millisecond)
			continue
		}
		granted, _ := jobs.Follow(answer)
		for _, job := range granted {
			worker := release.Worker{Version: versions[started%len(versions)], Metastore: release.Ask(c.index)}
			started++
			if c.footers.HasSources(job.CompactionJob) { // Blocks that a test adds itself have no objects.
				worker.Bucket = &c.footers
			}
			call, cancel := context.WithTimeout(ctx, 2*time.Second)
			job.Result, err = runJob(call, worker, job.CompactionJob, &c.footers)
			cancel()
			if err != nil {
				delete(jobs, job.Name) // Its lease will expire.
			}
		}
		pace(ctx, 5*time.Millisecond)
	}
}

// settled waits until no compaction or transfer is pending, and checks that every issued transfer was accepted and finished.
func (c *clients) settled(m *clusterv1.Map) {
	c.Helper()
	wait.For(c, "the end of compaction and of deliveries", func() bool {
		for _, group := range m.Proto().GetGroups() {
			if group.GetGroupId() == clusterv1.DirectoryGroup {
				continue
			}
			got := retried(c, func() (*nodev1.CompactionStatusResponse, error) {
				return c.cl.node("a").Service().CompactionStatus(c.Context(), &nodev1.CompactionStatusRequest{GroupId: group.GetGroupId()})
			})
			for _, level := range got.GetLevels() {
				if level.GetLevel() == 0 {
					return false
				}
			}
			if waitingTransfers(c, c.cl.node("a"), group.GetGroupId()) > 0 {
				return false
			}
		}
		return true
	})
	type mark struct{ issued, finished, accepted uint64 }
	marks := map[string]*mark{}
	of := func(stream uint32, tenant string) *mark {
		key := fmt.Sprint(stream, " ", tenant)
		if marks[key] == nil {
			marks[key] = &mark{}
		}
		return marks[key]
	}
	for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.Keyspace_KEYSPACE_TENANT} {
		for _, piece := range m.Cover(keyspace, 0, 0) {
			answer := retried(c, func() (*nodev1.QueryBlocksResponse, error) {
				return c.cl.node("a").Service().QueryBlocks(c.Context(), &nodev1.QueryRequest{
					GroupId: piece.GroupID, Ranges: []*clusterv1.RangeRef{piece.Ref}, Tenants: clientTenants, EndTime: 1 << 62, Selector: "{}",
				})
			})
			for _, w := range answer.GetWatermarks().GetIssued() {
				m := of(w.GetStream(), w.GetTenant())
				m.issued, m.finished = w.GetIssued(), w.GetFinished()
			}
			for _, w := range answer.GetWatermarks().GetAccepted() {
				of(w.GetStream(), w.GetTenant()).accepted = w.GetAccepted()
			}
			for _, block := range answer.GetBlocks() {
				if block.GetTransfer() > 0 || keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
					c.Errorf("block %s of tenant %s is left in group %d", block.GetId(), block.GetTenant(), piece.GroupID)
				}
			}
		}
	}
	for key, m := range marks {
		if m.issued == 0 || m.issued != m.finished || m.issued != m.accepted {
			c.Errorf("%s: issued %d, finished %d, accepted %d", key, m.issued, m.finished, m.accepted)
		}
	}
	if len(marks) == 0 {
		c.Error("nothing was transferred")
	}
}

// busy runs clients that add, query and compact, until the returned function is called. That function checks that all added data is
// found, and that no work is pending.
func (c *clients) busy() (end func()) {
	ctx, stop := context.WithCancel(c.Context())
	var others sync.WaitGroup
	others.Go(func() { c.worker(ctx) })
	others.Go(func() {
		for serial := 0; ctx.Err() == nil; serial++ {
			c.add(serial)
			pace(ctx, 5*time.Millisecond)
		}
	})
	others.Go(func() {
		for turn := 0; ctx.Err() == nil; turn++ {
			c.check(ctx, clientTenants[turn%len(clientTenants)])
			pace(ctx, 5*time.Millisecond)
		}
	})
	c.Cleanup(func() {
		stop()
		others.Wait()
	})
	return func() {
		c.Helper()
		stop()
		others.Wait()
		working, done := context.WithCancel(c.Context())
		defer done()
		others.Go(func() { c.worker(working) })
		c.settled(c.cl.ranges())
		done()
		others.Wait()
		for _, tenant := range clientTenants {
			wait.For(c, "a query", func() bool { return c.check(c.Context(), tenant) })
		}
		if c.reads < 10 {
			c.Errorf("%d queries were answered", c.reads)
		}
	}
}

// add adds blocks through the given node, and retries each block until it is acknowledged.
func (cl *cluster) add(node *shardgroup.Node, from, to int) []*metastorev1.BlockMeta {
	cl.t.Helper()
	m := rangeMapSoon(cl.t, node)
	var blocks []*metastorev1.BlockMeta
	for serial := from; serial < to; serial++ {
		block := testBlock(serial, "", uint32(serial%3), 0, "anna")
		retried(cl.t, func() (*nodev1.AddBlockResponse, error) {
			return node.Service().AddBlock(cl.t.Context(), addRequest(cl.t, m, block))
		})
		blocks = append(blocks, block)
	}
	return blocks
}

// writer continuously adds blocks at any node. All acknowledged blocks must be found later.
type writer struct {
	stop    chan struct{}
	done    sync.WaitGroup
	mu      sync.Mutex
	written []*metastorev1.BlockMeta
}

func (cl *cluster) write(names ...string) *writer {
	w := &writer{stop: make(chan struct{})}
	w.done.Go(func() {
		for serial := 0; ; serial++ {
			select {
			case <-w.stop:
				return
			case <-cl.t.Context().Done():
				return
			case <-time.After(2 * time.Millisecond):
			}
			block := testBlock(serial, "", uint32(serial%3), 0, "anna")
			node := cl.node(names[serial%len(names)])
			if node == nil {
				continue
			}
			answer, err := node.Service().RangeMap(cl.t.Context(), &nodev1.RangeMapRequest{})
			if err != nil {
				continue
			}
			m, err := clusterv1.NewMap(answer.GetMap())
			if err != nil {
				cl.t.Error(err)
				return
			}
			if _, err := node.Service().AddBlock(cl.t.Context(), addRequest(cl.t, m, block)); err == nil {
				w.mu.Lock()
				w.written = append(w.written, block)
				w.mu.Unlock()
			}
		}
	})
	return w
}

func (w *writer) end() []*metastorev1.BlockMeta {
	close(w.stop)
	w.done.Wait()
	return w.written
}

// pace sleeps, to let the clients work between two faults. Correctness does not depend on the duration.
func pace(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
