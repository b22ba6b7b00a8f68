package compactor

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/internal/harness/merge"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/outbox/outboxtest"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/boltrows"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

// lifeCost is the work for one segment: its add, the plans, reads and results of its jobs, transfers, and tombstones.
type lifeCost struct{ read, changed, bytes, allocations, results float64 }

// TestCostOfALife compares the cost of a segment with recorded values. If a change is meant to alter them, copy the new
// values from the failure. A lower cost fails too, so that the next regression is measured from there.
func TestCostOfALife(t *testing.T) {
	slowtest.Skip(t)
	results := map[string]float64{}
	for name, test := range map[string]struct {
		life
		want lifeCost
	}{
		"jobs of 20": {life{}, lifeCost{10.8, 33.2, 6112, 397, 1.49}},
		"large jobs": {life{large: true}, lifeCost{13, 29.3, 5353, 365, 1.11}},
		"a backlog":  {life{large: true, outage: 15 * time.Minute}, lifeCost{12.1, 26.1, 5120, 324, 1.05}},
	} {
		got, want := test.cost(t), test.want
		results[name] = got.results
		if slowtest.RaceDetector {
			got.allocations = want.allocations // The race detector makes pools drop objects at random.
		}
		for _, ratio := range []float64{
			got.read / want.read, got.changed / want.changed, got.bytes / want.bytes, got.allocations / want.allocations,
			got.results / want.results,
		} {
			if math.Abs(ratio-1) > 0.05 {
				t.Errorf("%s: a segment costs %.2f, but the recorded values are %.2f", name, got, want)
				break
			}
		}
	}
	if results["a backlog"] >= results["large jobs"] || results["large jobs"] >= results["jobs of 20"] {
		t.Errorf("larger jobs and a backlog should each save results: %v", results)
	}
}

// life is twenty minutes of a shard with 30 tenants, and the time until nothing is left to compact or delete.
type life struct {
	large  bool
	outage time.Duration
}

// cost counts the rows on bbolt, and the allocations on Pebble, which allocates as a node does.
func (l life) cost(t *testing.T) lifeCost {
	dir := t.TempDir()
	rows, err := boltrows.Open(dir, boltrows.Options{MapBytes: 256 << 20})
	if err != nil {
		t.Fatal(err)
	}
	store := &kvtest.CountingStore{Store: rows}
	engine, err := kv.EngineOver(store, dir, kv.EngineOptions{Durability: kv.NoWAL})
	if err != nil {
		t.Fatal(err)
	}
	l.run(tableGroupOn(t, engine))
	run := l.run(newTableGroup(t))
	n := float64(run.segments)
	return lifeCost{
		read:        float64(store.All[kvtest.Read]+store.All[kvtest.Sought]) / n,
		changed:     float64(store.All[kvtest.Written]+store.All[kvtest.Deleted]+store.All[kvtest.Dropped]) / n,
		bytes:       float64(store.Bytes) / n,
		allocations: float64(run.allocations) / n,
		results:     float64(run.results) / n,
	}
}

// lifeRun drives a group with the real planner.
type lifeRun struct {
	*tableGroup
	config            schedule.Config
	objects           objects
	jobs              testworker.Jobs[struct{}]
	segments, results int
	allocations       uint64
}

func (l life) run(g *tableGroup) *lifeRun {
	const writing, interval = 20 * time.Minute, 5 * time.Second
	start := time.Unix(1_800_000_000, 0)
	settings := generate.Settings{Shape: generate.Large, Realistic: true, Shards: 1, Tenants: 30, Days: 0.05}
	blocks, err := generate.New(settings.WithDefaults(start))
	if err != nil {
		g.t.Fatal(err)
	}
	r := &lifeRun{tableGroup: g, config: schedule.Defaults(), jobs: testworker.Jobs[struct{}]{}}
	r.config.Turns = &schedule.Turns{}
	r.config.Compaction.BlockBytesMax = autoBlockBytes
	if l.large {
		r.config.Compaction.Awaited = r.objects.awaited
	}
	for at := time.Duration(0); at < writing; at += time.Second / 2 {
		g.now = planner.Time(start.Add(at).UnixNano())
		segment := blocks.BlockAt(blocks.Settings().Blocks+uint64(r.segments), start.Add(at).UnixMilli())
		r.propose(raftlogv1.Kind_KIND_ADD_BLOCK, clusterv1.Keyspace_KEYSPACE_STREAM, segment)
		r.segments++
		if at%interval == 0 && at >= l.outage {
			r.poll()
		}
	}
	// Each of these waits makes the rest of one level due, and the last one the tombstones.
	for range 4 {
		for r.poll() {
		}
		g.now = g.now.Add(4 * time.Hour)
	}
	for r.poll() {
	}
	return r
}

// counted runs a part of the server's work.
func (r *lifeRun) counted(work func() error) {
	before := kvtest.Allocations()
	if err := work(); err != nil {
		r.t.Fatal(err)
	}
	r.allocations += kvtest.Allocations() - before
}

func (r *lifeRun) propose(kind raftlogv1.Kind, keyspace clusterv1.Keyspace, payload interface{ MarshalVT() ([]byte, error) }) {
	command := r.command(statemachine.KindIn(clusterv1.MaxFormat, kind), payload)
	command.Range = &clusterv1.RangeRef{Keyspace: keyspace, Epoch: 1}
	r.counted(func() error {
		r.apply(command)
		return nil
	})
}

// poll reports a worker's results and runs its next jobs. It returns false if there was nothing to do.
func (r *lifeRun) poll() bool {
	var d schedule.Decision
	var response *metastorev1.PollCompactionJobsResponse
	request := schedule.FromPoll(r.jobs.Poll(16))
	r.counted(func() error {
		_, err := r.machine.Lookup(statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
			if d, err = schedule.Poll(planview.Of(v), r.config, r.now, request); err == nil {
				response, err = d.Answer(planview.Of(v).WorkerJob)
			}
			return err
		}})
		return err
	})
	if d.Empty() {
		return false
	}
	r.propose(raftlogv1.Kind_KIND_DECIDE_COMPACTION, clusterv1.Keyspace_KEYSPACE_STREAM, CompactionDecision(1, d))
	r.objects.created(d.Create, time.Unix(0, int64(r.now)))
	r.deliver()
	granted, _ := r.jobs.Follow(response)
	for _, job := range granted {
		sources := r.sources(job.CompactionJob)
		made := merge.Blocks(job.CompactionJob, job.Token, sources, true)
		job.Result = testworker.Report(job.CompactionJob, sources, made)
		r.results += len(job.Result.NewBlocks)
	}
	return true
}

func (r *lifeRun) sources(job *metastorev1.CompactionJob) (sources []*metastorev1.BlockMeta) {
	keyspace, _ := clusterv1.BlockPoint(job.GetTenant(), job.GetShard())
	query := statemachine.GetBlocks{
		Context: r.t.Context(), Range: &clusterv1.RangeRef{Keyspace: keyspace, Epoch: 1}, Tenant: job.GetTenant(), Shard: job.GetShard(),
	}
	for _, id := range job.GetSourceBlocks() {
		query.IDs = append(query.IDs, ulid.MustParse(id))
	}
	var found [][]byte
	r.counted(func() error {
		response, err := r.machine.Lookup(query)
		if found, _ = response.([][]byte); err == nil && len(found) != len(query.IDs) {
			return fmt.Errorf("job %s has %d of its %d sources", job.GetName(), len(found), len(query.IDs))
		}
		return err
	})
	for _, encoded := range found {
		block := &metastorev1.BlockMeta{}
		if err := block.UnmarshalVT(encoded); err != nil {
			r.t.Fatal(err)
		}
		sources = append(sources, block)
	}
	return sources
}

// deliver does what the relay does.
func (r *lifeRun) deliver() {
	accept, ack, err := outboxtest.Deliveries(r.t.Context(), r.machine)
	if err != nil {
		r.t.Fatal(err)
	}
	if len(ack.Acks) > 0 {
		r.propose(raftlogv1.Kind_KIND_ACCEPT_TRANSFERS, clusterv1.Keyspace_KEYSPACE_TENANT, accept)
		r.propose(raftlogv1.Kind_KIND_ACK_TRANSFERS, clusterv1.Keyspace_KEYSPACE_STREAM, ack)
	}
}
