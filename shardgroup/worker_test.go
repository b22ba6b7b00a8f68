package shardgroup_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	merging "github.com/skerrydb/skerry/internal/harness/merge"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/statemachine"
)

// testClock is a clock that tests set.
type testClock struct{ nanos atomic.Int64 }

func newClock(at time.Time) *testClock {
	c := &testClock{}
	c.nanos.Store(at.UnixNano())
	return c
}

func (c *testClock) now() time.Time          { return time.Unix(0, c.nanos.Load()) }
func (c *testClock) advance(d time.Duration) { c.nanos.Add(int64(d)) }

// blockTime is the creation time of the test blocks, and the start of a partition.
var blockTime = time.Date(2026, 11, 2, 0, 0, 0, 0, time.UTC)

// sourceLabel is the label that names a dataset's original block, and survives all compactions.
const sourceLabel = "source"

// testBlock returns a test block. A tenant's block gets one dataset of that tenant. A segment (empty tenant) gets one dataset for
// each name in the list of tenants.
func testBlock(serial int, tenant string, shard, level uint32, tenants ...string) *metastorev1.BlockMeta {
	id := ulid.ULID{}
	if err := id.SetTime(uint64(blockTime.UnixMilli()) + uint64(serial)); err != nil {
		panic(err)
	}
	binary.BigEndian.PutUint32(id[8:], uint32(serial))
	if tenant != "" {
		tenants = []string{tenant}
	}
	var parts []part
	for _, owner := range tenants {
		parts = append(parts, part{owner, "cart", fmt.Sprintf("%d-%s", serial, owner), int64(id.Time())})
	}
	return makeBlock(id, tenant, shard, level, parts)
}

// part holds the fields in which the test datasets differ.
type part struct {
	tenant, service, source string
	at                      int64
}

func makeBlock(id ulid.ULID, tenant string, shard, level uint32, parts []part) *metastorev1.BlockMeta {
	block := &metastorev1.BlockMeta{
		FormatVersion: 1, Id: id.String(), Shard: shard, CompactionLevel: level, Size: uint64(1000 * len(parts)),
		StringTable: []string{""}, MinTime: parts[0].at, MaxTime: parts[0].at,
	}
	ref := func(text string) int32 {
		at := slices.Index(block.StringTable, text)
		if at < 0 {
			at, block.StringTable = len(block.StringTable), append(block.StringTable, text)
		}
		return int32(at)
	}
	block.Tenant = ref(tenant)
	for _, p := range parts {
		block.MinTime, block.MaxTime = min(block.MinTime, p.at), max(block.MaxTime, p.at)
		block.Datasets = append(block.Datasets, &metastorev1.Dataset{
			Tenant: ref(p.tenant), Name: ref(p.service), MinTime: p.at, MaxTime: p.at, Size: 1000,
			Labels: []int32{2, ref("service_name"), ref(p.service), ref(sourceLabel), ref(p.source)},
		})
	}
	return block
}

// merge returns the report of a job with the given sources, for tests without a bucket.
func merge(job *metastorev1.CompactionJob, sources []*metastorev1.BlockMeta) *metastorev1.CompactedBlocks {
	task := release.Task{Job: job, Sources: sources, Level: job.GetCompactionLevel() + 1}
	return testworker.Report(job, sources, task.Merge(0, false))
}

// runJob runs a job whose results go to footers. A repeated job has the same results.
func runJob(
	ctx context.Context, worker release.Worker, job *metastorev1.CompactionJob, footers *release.Footers,
) (*metastorev1.CompactedBlocks, error) {
	return worker.Run(ctx, job, func(task release.Task) ([]*metastorev1.BlockMeta, error) {
		blocks := task.Merge(0, false)
		return blocks, footers.Put(blocks...)
	})
}

// sourcesOf reads the metadata of a job's sources.
func sourcesOf(ctx context.Context, t testing.TB, node *shardgroup.Node, m *clusterv1.Map, job *metastorev1.CompactionJob) ([]*metastorev1.BlockMeta, error) {
	t.Helper()
	keyspace, point := clusterv1.BlockPoint(job.GetTenant(), job.GetShard())
	piece := m.Cover(keyspace, point, point+1)[0]
	answer, err := node.Service().GetBlocks(ctx, &nodev1.GetBlocksRequest{
		GroupId: piece.GroupID, Range: piece.Ref, Tenant: job.GetTenant(), Shard: job.GetShard(), Ids: job.GetSourceBlocks(),
	})
	var blocks []*metastorev1.BlockMeta
	for _, encoded := range answer.GetBlocks() {
		blocks = append(blocks, decode(t, encoded))
	}
	return blocks, err
}

func add(t testing.TB, node *shardgroup.Node, m *clusterv1.Map, block *metastorev1.BlockMeta) bool {
	t.Helper()
	response, err := node.Service().AddBlock(t.Context(), addRequest(t, m, block))
	if err != nil {
		t.Fatal(err)
	}
	return response.GetAdded()
}

// poll polls the first data group.
func poll(t testing.TB, node *shardgroup.Node, capacity uint32, updates ...*metastorev1.CompactionJobStatusUpdate) *nodev1.PollCompactionResponse {
	t.Helper()
	return retried(t, func() (*nodev1.PollCompactionResponse, error) {
		return node.Service().PollCompaction(t.Context(), pollRequest(capacity, updates...))
	})
}

func pollRequest(capacity uint32, updates ...*metastorev1.CompactionJobStatusUpdate) *nodev1.PollCompactionRequest {
	return &nodev1.PollCompactionRequest{
		GroupId: dataGroup, Poll: &metastorev1.PollCompactionJobsRequest{JobCapacity: capacity, StatusUpdates: updates},
		Mode: nodev1.PollMode_POLL_MODE_OFFER_ONCE,
	}
}

func inProgress(assignment *metastorev1.CompactionJobAssignment) *metastorev1.CompactionJobStatusUpdate {
	return &metastorev1.CompactionJobStatusUpdate{
		Name: assignment.GetName(), Token: assignment.GetToken(), Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS,
	}
}

func success(assignment *metastorev1.CompactionJobAssignment, result *metastorev1.CompactedBlocks) *metastorev1.CompactionJobStatusUpdate {
	update := inProgress(assignment)
	update.Status, update.CompactedBlocks = metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS, result
	return update
}

func applied(t testing.TB, node *shardgroup.Node) uint64 {
	t.Helper()
	answer, err := node.Read(t.Context(), dataGroup, statemachine.ReadStatus{})
	if err != nil {
		t.Fatal(err)
	}
	return answer.(statemachine.Status).Applied
}

// wantEntries checks that a call writes the given number of Raft entries.
func wantEntries(t testing.TB, node *shardgroup.Node, want uint64, call func()) {
	t.Helper()
	before := applied(t, node)
	call()
	if got := applied(t, node) - before; got != want {
		t.Errorf("%d Raft entries, want %d", got, want)
	}
}

func compactionStatus(t testing.TB, node *shardgroup.Node) *nodev1.CompactionStatusResponse {
	t.Helper()
	return retried(t, func() (*nodev1.CompactionStatusResponse, error) {
		return node.Service().CompactionStatus(t.Context(), &nodev1.CompactionStatusRequest{GroupId: dataGroup})
	})
}

// holdTransfers keeps all transfers in their outboxes until the returned function is called or the test ends.
//
// Call holdTransfers after opening the node, so that the test's cleanup releases the transfers before it closes the node. A closing node
// waits for held transfers.
func holdTransfers(t testing.TB, held *gate) (release func()) {
	release = sync.OnceFunc(held.open)
	t.Cleanup(release)
	return release
}

// gate blocks the transfers of a node on which it is installed.
type gate struct{ opened chan struct{} }

func newGate() *gate { return &gate{make(chan struct{})} }

func (g *gate) open() { close(g.opened) }

// install adds the gate to a node's options. Pass it to openWith or openAt.
func (g *gate) install(o *shardgroup.Options) {
	o.OnTransfer(func(step string) {
		if step == "before send" {
			<-g.opened
		}
	})
}

// sourceLabels returns the values of sourceLabel in a block, from a query for only that label.
func sourceLabels(block *metastorev1.BlockMeta) (sources []string) {
	for _, dataset := range block.GetDatasets() {
		if merging.IsIndex(dataset) {
			continue
		}
		for labels := dataset.GetLabels(); len(labels) > 0; labels = labels[1+2*labels[0]:] {
			sources = append(sources, block.StringAt(labels[2]))
		}
	}
	return sources
}

// sourcesFound counts how often a query finds each source.
func sourcesFound(ctx context.Context, node *shardgroup.Node, m *clusterv1.Map, tenants ...string) (map[string]int, error) {
	query := everything(m)
	query.Tenants, query.Labels = tenants, []string{sourceLabel}
	answer, err := node.Service().QueryBlocks(ctx, query)
	counts := map[string]int{}
	accepted := map[string]uint64{}
	for _, mark := range answer.GetWatermarks().GetAccepted() {
		accepted[fmt.Sprint(mark.GetStream(), mark.GetTenant())] = mark.GetAccepted()
	}
	for _, encoded := range answer.GetBlocks() {
		// Skip a block in an outbox if its target group has already accepted it.
		if n := encoded.GetTransfer(); n > 0 && n <= accepted[fmt.Sprint(encoded.GetShard(), encoded.GetTenant())] {
			continue
		}
		block := &metastorev1.BlockMeta{}
		if err := block.UnmarshalVT(encoded.GetBlock()); err != nil {
			return nil, err
		}
		for _, source := range sourceLabels(block) {
			counts[source]++
		}
	}
	return counts, err
}
